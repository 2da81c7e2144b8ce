package migrate

import (
	"iter"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Sessions returns the sessions of a keyspace in a store.
func Sessions(from *store.Store, space store.Space) iter.Seq[Session] {
	return func(yield func(Session) bool) {
		for _, s := range from.ExportSessions(space, time.Now().UnixMilli()) {
			if !yield(Session{s.ID, s.Data, time.UnixMilli(s.ExpiresAt)}) {
				return
			}
		}
	}
}
