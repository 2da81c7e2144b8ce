package migrate

import (
	"iter"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Sessions iterates over the unexpired sessions in a keyspace.
func Sessions(from *store.Store, keyspace command.Keyspace) iter.Seq[Session] {
	return func(yield func(Session) bool) {
		for _, s := range from.ExportSessions(keyspace, time.Now().UnixMilli()) {
			if !yield(Session{s.ID, s.Data, time.UnixMilli(s.ExpiresAt)}) {
				return
			}
		}
	}
}
