package app

import (
	"context"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
)

// replayGuard rejects commands until the journal has been replayed. Until then, an entry can look
// expired although a later record extends it, and a command on its key would remove it.
type replayGuard struct {
	next     command.Executor
	replayed *atomic.Bool
}

// Do implements command.Executor. It returns native.ErrStarting during replay.
func (g replayGuard) Do(ctx context.Context, c command.Command) (command.Result, error) {
	if !g.replayed.Load() {
		return command.Result{}, native.ErrStarting
	}
	return g.next.Do(ctx, c)
}
