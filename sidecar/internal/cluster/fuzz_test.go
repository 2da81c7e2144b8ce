package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// FuzzServe checks that no request makes a node panic.
func FuzzServe(f *testing.F) {
	ex := newLeader(f)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for _, c := range []command.Command{
		&command.Set{Header: command.Header{Key: []byte("k")}, Value: []byte("v")},
		&command.SessionOpen{
			Header: command.Header{Key: []byte("id")},
			Claim:  command.Claim{Token: []byte("t"), Lease: time.Second},
		},
		&command.Batch{Commands: []command.Command{&command.Get{Header: command.Header{Key: []byte("k")}}}},
		&command.Scan{Limit: 10},
	} {
		body := command.AppendRequest(nil, c)
		f.Add(append([]byte{requestCommand}, body...))
		f.Add(slices.Concat(command.AppendCBOR([]byte{requestRelay}, &relayHeader{Leader: 1}), []byte{requestCommand}, body))
	}
	f.Add(appendWakeRequest([]byte{requestWake}, []waitKey{{key: "k"}}))
	f.Fuzz(func(_ *testing.T, request []byte) {
		_, _ = serve(ctx, ex, request) // any error is acceptable
	})
}
