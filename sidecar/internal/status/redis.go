package status

import (
	"fmt"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
)

// The values of UnsupportedRequest.Kind.
const (
	UnsupportedCommand     = "command"
	UnsupportedScript      = "script"
	UnsupportedTransaction = "transaction" // a supported command that cannot be queued after MULTI
	UnsupportedCrossGroup  = "cross_group" // a transaction that redis.split_transactions would allow
)

// UnsupportedRequest counts the requests for one feature that the Redis endpoint lacks.
type UnsupportedRequest struct {
	Kind  string `json:"kind"`
	Name  string `json:"name"` // of the command, or the start of the script's SHA-1
	Count int    `json:"count"`
}

// UnsupportedRequests is ordered by Count, descending.
type UnsupportedRequests []UnsupportedRequest

// String lists the most frequent requests, such as "sadd (2), script 0123456789ab (1)".
func (requests UnsupportedRequests) String() string {
	const maxListed = 10
	var items []string
	for _, r := range requests[:min(len(requests), maxListed)] {
		name := r.Name
		switch r.Kind {
		case UnsupportedScript:
			name = "script " + name
		case UnsupportedTransaction:
			name += " after MULTI"
		case UnsupportedCrossGroup:
			name += " across replication groups without redis.split_transactions"
		}
		items = append(items, fmt.Sprintf("%s (%s)", name, display.FormatCount(r.Count)))
	}
	if more := len(requests) - maxListed; more > 0 {
		items = append(items, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(items, ", ")
}
