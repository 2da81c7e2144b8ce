package replica

import (
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// receive delivers a packet on its own.
func (e *Engine) receive(from uint64, packet []byte) {
	e.Batch(func(b *Batch) { b.Receive(from, packet) })
}

func TestBatch_CommandsShareEntry(t *testing.T) {
	sim, leader, _ := startFlowTest(t)
	var futures []*Future
	leader.engine.Batch(func(b *Batch) {
		for _, key := range keysInGroup(0, 5) {
			_, future, err := b.Execute(setnx(key, 1))
			check.Must(t, err)
			futures = append(futures, future)
		}
	})
	if entries := len(leader.engine.groups[0].uncommitted); entries != 1 {
		t.Errorf("the batch has proposed %d entries, want 1", entries)
	}
	sim.advance(1000)
	for i, future := range futures {
		if future.remaining.Load() != 0 || future.result() != nil {
			t.Errorf("command %d has not committed: %v", i, future.result())
		}
	}
}

func TestBatch_PacketsShareResponse(t *testing.T) {
	sim, _, _ := startFlowTest(t)
	from, to := sim.nodes[0].engine, sim.nodes[1].engine
	before := sim.packets
	to.Batch(func(b *Batch) {
		for range 5 {
			b.Receive(from.id, appendItem(slices.Clone(from.encodedHeader), &item{Ping: &ping{SentAt: 1}}))
		}
	})
	if sent := sim.packets - before; sent != 1 {
		t.Errorf("the pings were answered in %d packets, want 1", sent)
	}
}

func TestBatch_ProposesWriteThatPrecedesRead(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	e := sim.nodes[0].engine
	before := e.groups[0].log.lastPosition()
	e.Batch(func(b *Batch) {
		_, _, err := b.Execute(setnx(keysInGroup(0, 1)[0], 1))
		check.Must(t, err)
		_, _, err = b.Execute(&command.Get{Header: command.ForKey(simKeyspace, keysInGroup(1, 1)[0])})
		check.Must(t, err)
	})
	if e.groups[0].log.lastPosition() == before {
		t.Error("the write was left for the next event")
	}
}
