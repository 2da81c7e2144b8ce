package replica

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func withRequestID[C command.Command](c C, seq uint64) C {
	c.Head().RequestID = command.RequestID{Client: 7, Seq: seq}
	return c
}

// executeOnLeader bypasses the Executor, which would assign a request ID of its own.
func (sim *simulation) executeOnLeader(c command.Command) {
	sim.t.Helper()
	sim.advanceUntil("group 0 has a leader", func() bool {
		leader, _ := sim.leaderOf(0)
		return leader != nil
	})
	leader, _ := sim.leaderOf(0)
	_, _, err := leader.engine.Execute(c)
	check.Must(sim.t, err)
}

func incr(key []byte) *command.Incr {
	return &command.Incr{Header: command.ForKey(simKeyspace, key), Delta: 1}
}

func TestRequestID_RetryReturnsFirstResponse(t *testing.T) {
	for name, between := range map[string]func(sim *simulation, leader *simNode, others []*simNode){
		"same leader":   func(*simulation, *simNode, []*simNode) {},
		"leader change": func(_ *simulation, leader *simNode, _ []*simNode) { leader.kill() },
		"snapshot transfer": func(sim *simulation, leader *simNode, others []*simNode) {
			for _, node := range others {
				node.kill()
				node.replaceDisk()
				node.start()
				sim.awaitConvergence()
			}
			leader.kill()
		},
		"journal compaction": func(sim *simulation, _ *simNode, _ []*simNode) {
			for _, node := range sim.nodes {
				node.disk.snapshot()
			}
			sim.advance(10_000)
			sim.restartAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newSimulation(t, 1, 3)
			sim.awaitConvergence()
			key := keysInGroup(0, 1)[0]
			leader, others := sim.leaderOf(0)
			sim.executeOnLeader(withRequestID(incr(key), 1))
			sim.awaitConvergence()
			between(sim, leader, others)
			sim.advance(3000)
			for seq := range int64(2) {
				c := withRequestID(incr(key), uint64(seq+1))
				sim.executeOnLeader(c)
				if c.Response.Number != seq+1 {
					t.Errorf("request %d returned %d", seq+1, c.Response.Number)
				}
			}
		})
	}
}

// A failover can outlast a short lease.
func TestRequestID_RetriedAcquisitionReturnsNoExpiredGrant(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	node := sim.nodes[0]
	acquire := func(token string) *command.LockAcquire {
		claim := command.Claim{Token: []byte(token), Lease: time.Second}
		return &command.LockAcquire{Header: command.ForKey(simKeyspace, []byte("name")), Claim: claim}
	}
	sim.executeOnLeader(withRequestID(acquire("own"), 1))
	sim.advance(1500)
	sim.mustExecute(node, acquire("successor"))
	if r, _, err := node.engine.Execute(withRequestID(acquire("own"), 1)); err != nil || r.Status != command.Busy {
		t.Errorf("status = %v, error = %v; want Busy", r.Status, err)
	}
}

func TestRequestID_SupersededRequestIsNotExecuted(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	node := sim.nodes[0]
	keys := keysInGroup(0, 2)
	key := keys[0]
	sim.executeOnLeader(withRequestID(incr(keys[1]), 2))
	_, _, err := node.engine.Execute(withRequestID(setnx(key, 1), 1))
	if !errors.Is(err, command.ErrOutcomeUnknown) {
		t.Errorf("attempt of a superseded request: error = %v, want ErrOutcomeUnknown", err)
	}
}

// The retry covers more groups than the first attempt, as after a leader change.
func TestRequestID_DeduplicatesBatchPerGroup(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	for _, size := range []int{2, Groups} {
		batch := &command.Batch{Header: command.Header{Keyspace: simKeyspace}}
		for group := range size {
			batch.Commands = append(batch.Commands, incr(keysInGroup(group, 1)[0]))
		}
		sim.executeOnLeader(withRequestID(batch, 1))
		for group, c := range batch.Commands {
			if n := c.(*command.Incr).Response.Number; n != 1 {
				t.Errorf("counter in group %d = %d, want 1", group, n)
			}
		}
	}
}

func TestResponseCache_ExpiresIdleClients(t *testing.T) {
	var cache responseCache
	cache.store(cachedResponse{client: 1, seq: 1})
	cache.expire()
	cache.store(cachedResponse{client: 2, seq: 1})
	cache.expire()
	if got := fmt.Sprint(cache.lookup(1).seq, cache.lookup(2).seq); got != "0 1" {
		t.Errorf("sequence numbers = %s, want 0 1", got)
	}
}
