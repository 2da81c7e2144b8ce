package replica

import (
	"errors"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// withAttempt addresses c to the current term of group 0, with the longest deadline.
func withAttempt(leader *simNode, c command.Command, number, fence int64) command.Command {
	g := &leader.engine.groups[0]
	target := command.AttemptTarget{Term: g.term, Deadline: g.clock.now(leader.clock()) + RequestTimeout.Milliseconds()}
	c.Head().Attempt = &command.Attempt{Sender: 7, Number: number, Fence: fence, Targets: []command.AttemptTarget{target}}
	return c
}

func TestAttempt_StaleOneIsRejected(t *testing.T) {
	keys := keysInGroup(0, 2)
	for name, tc := range map[string]struct {
		meanwhile func(sim *simulation, node *simNode)
		want      error
	}{
		"overtaken, but not abandoned": {func(_ *simulation, node *simNode) {
			node.engine.Execute(withAttempt(node, incr(keys[1]), 101, 100))
		}, nil},
		"abandoned before a read": {func(_ *simulation, node *simNode) {
			node.engine.Execute(withAttempt(node, &command.Get{Header: command.ForKey(simKeyspace, keys[0])}, 101, 101))
		}, errAbandoned},
		"deadline": {func(sim *simulation, _ *simNode) { sim.advance(RequestTimeout.Milliseconds() + 10) }, errPastDeadline},
		"restart": {func(sim *simulation, _ *simNode) {
			sim.restartAll()
			sim.awaitConvergence()
		}, errWrongTerm},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newSimulation(t, 1, 1)
			sim.awaitConvergence()
			node := sim.nodes[0]
			late := withAttempt(node, incr(keys[0]), 100, 1)
			tc.meanwhile(sim, node)
			if err := node.engine.CheckAttempt(late.Head().Attempt); !errors.Is(err, tc.want) {
				t.Errorf("operator request: error = %v, want %v", err, tc.want)
			}
			if _, _, err := node.engine.Execute(late); !errors.Is(err, tc.want) {
				t.Errorf("command: error = %v, want %v", err, tc.want)
			}
		})
	}
}

// The abandoned attempt has passed all checks when its thread is descheduled.
func TestAttempt_ConflictingOneWaitsForStalledOne(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	e, keys := sim.nodes[0].engine, keysInGroup(0, 2)
	increment := func(key []byte, number int64) error {
		_, _, err := e.Execute(withAttempt(sim.nodes[0], incr(key), number, number))
		return err
	}
	var sameKeyErr, otherKeyErr error
	e.cfg.failpoints.stall = func() {
		e.cfg.failpoints.stall = nil
		sameKeyErr = increment(keys[0], 101)
		otherKeyErr = increment(keys[1], 101)
	}
	if err := errors.Join(increment(keys[0], 100), otherKeyErr, increment(keys[0], 101)); err != nil {
		t.Error(err)
	}
	if !errors.Is(sameKeyErr, errEarlierAttempt) {
		t.Errorf("during the stall: error = %v, want %v", sameKeyErr, errEarlierAttempt)
	}
}
