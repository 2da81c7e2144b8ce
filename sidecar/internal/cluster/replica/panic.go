package replica

import (
	"fmt"
	"runtime/debug"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// containPanic fails the replicas in which a command has panicked. A mutation may have changed their
// shards in part, so those are replaced from the next leader. The caller must then run the event loop.
func (e *Engine) containPanic(op command.Op, mutates bool, gates []*gate, cause any) {
	failure := fmt.Errorf("panic in %v: %v\n%s", op, cause, debug.Stack())
	for _, gate := range gates {
		if l := gate.leadership.Load(); l != nil {
			l.closed.Store(true)
		}
		g := &e.groups[gate.index]
		e.enqueueEvent(func() { g.run(func() { g.failAfterPanic(mutates, failure) }) })
	}
}

func (g *group) failAfterPanic(mutates bool, failure error) {
	g.stepDown()
	hasUnproposedWrites := len(g.pending.drain()) > 0
	g.pending.isTorn.Store(false)
	if mutates || hasUnproposedWrites {
		g.markDiverged("a command has panicked")
		g.hasPanicked = true
	}
	g.fail(failure)
}

// exitIfPanicsLeftNoStore ends the process if no intact store can replace this one. A restart rebuilds it
// from the journal, which has nothing of the failed command.
func (g *group) exitIfPanicsLeftNoStore() {
	g.hasPanicked = g.hasPanicked && g.isDiverged()
	if g.hasPanicked && g.lacksSuccessor() {
		g.engine.cfg.Log.Error("no replica is intact after a panic; exiting to replay the journal", "group", g.index)
		g.engine.cfg.Exit()
	}
}
