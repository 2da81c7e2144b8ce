package app

import (
	"context"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/php"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// replayGuard rejects commands until the journal has been replayed. Until then, an entry can look
// expired although a later record extends it, and a command on its key would remove it.
type replayGuard struct {
	next     journal.Executor
	replayed *atomic.Bool
}

// Do implements journal.Executor. It returns php.ErrStarting during replay.
func (g replayGuard) Do(ctx context.Context, c *store.Command) (store.Result, error) {
	if !g.replayed.Load() {
		return store.Result{}, php.ErrStarting
	}
	return g.next.Do(ctx, c)
}
