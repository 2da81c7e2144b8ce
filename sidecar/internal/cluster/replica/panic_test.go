package replica

import (
	"errors"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// panicOnStall makes every server panic at the given stall: 1 is before a command, and 2 after it.
func (sim *simulation) panicOnStall(nth int) (panics *int, stop func()) {
	panics = new(int)
	isActive := true
	for _, node := range sim.nodes {
		stalls := 0
		node.engine.cfg.failpoints.stall = func() {
			stalls++
			if isActive && stalls == nth {
				*panics++
				panic("injected by test")
			}
		}
	}
	return panics, func() { isActive = false }
}

func TestPanic_InCommandFailsOnlyItsReplica(t *testing.T) {
	const group = 5
	keys := keysInGroup(group, 2)
	for name, test := range map[string]struct {
		stall   int
		isLocal bool
		command command.Command
	}{
		"before a write": {stall: 1, command: setnx(keys[1], 1)},
		"after a write":  {stall: 2, command: setnx(keys[1], 1)},
		"on the leader":  {stall: 2, isLocal: true, command: setnx(keys[1], 1)},
		"in a read":      {stall: 1, command: &command.Get{Header: *setnx(keys[0], 1).Head()}},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newBalancedSimulation(t, 1)
			sender := sim.addAgent()
			sim.advance(3000)
			sim.mustExecute(sender, setnx(keys[0], 1))
			leader, _ := sim.leaderOf(group)
			if test.isLocal {
				sender = leader
			}
			panics, stop := sim.panicOnStall(test.stall)
			var err error
			sender.sendRequest(test.command, func(_ command.Result, result error) { err = result })
			sim.advance(500)
			if served := countServedBy(sim.nodes); served < Groups-1 {
				t.Errorf("%d of %d groups are served", served, Groups)
			}
			sim.advance(4500)
			stop()
			if !errors.Is(err, command.ErrInternal) || *panics != 1 {
				t.Fatalf("got %v after %d panics, want an internal error after one\n%s", err, *panics, sim.logTail())
			}
			if r := sim.mustExecute(sender, setnx(keys[0], 2)); r.Applied {
				t.Error("an acknowledged write was lost")
			}
			sim.awaitConvergence()
			sim.assertReplicasEqual()
		})
	}
}

func TestPanic_InEveryReplicaNeedsNoOperator(t *testing.T) {
	const group = 5
	key := keysInGroup(group, 1)[0]
	sim := newBalancedSimulation(t, 1)
	sender := sim.addAgent()
	sim.advance(3000)
	sim.mustExecute(sender, setnx(key, 1))
	leader, _ := sim.leaderOf(group)
	for _, node := range sim.nodes {
		e := node.engine
		e.post(func() { e.groups[group].failAfterPanic(true, errors.New("injected by test")) })
	}
	sim.advanceUntil("the leader has diverged", func() bool { return leader.engine.groups[group].isDiverged() })
	sim.awaitConvergence()
	if r := sim.mustExecute(sender, setnx(key, 2)); r.Applied {
		t.Error("an acknowledged write was lost")
	}
	sim.assertReplicasEqual()
}
