package replica

import (
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// FuzzReceive checks that no sequence of packets makes a node panic.
func FuzzReceive(f *testing.F) {
	sim := newSimulation(f, 1, 3)
	sim.awaitConvergence()
	for _, node := range sim.nodes {
		node.sendRequest(&command.Set{
			Header: command.Header{Key: []byte("k")}, Value: []byte("v"), If: command.IfAbsent,
		},
			func(command.Result, error) {})
	}
	to := sim.nodes[0]
	from := sim.nodes[1]
	seeds := 0
	to.engine.cfg.Send = func(_ uint64, packet []byte) {
		if seeds < 50 {
			f.Add(slices.Clone(packet))
			seeds++
		}
	}
	sim.advance(500)
	f.Fuzz(func(_ *testing.T, packet []byte) { to.engine.receive(from.id, packet) })
}
