package replica

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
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
	f.Fuzz(func(_ *testing.T, packet []byte) { to.engine.Receive(from.id, packet) })
}

// FuzzServe checks that no request makes a node panic.
func FuzzServe(f *testing.F) {
	sim := newSimulation(f, 1, 3)
	sim.awaitConvergence()
	ex := NewExecutor(Routing{
		Engine: sim.nodes[0].engine, Wake: func(command.Keyspace, bool, string) {},
		Call:        func(context.Context, uint64, []byte) ([]byte, error) { return nil, command.ErrUnavailable },
		Reservation: func(string) tenant.Reservation { return tenant.Reservation{} },
	})
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for _, c := range []command.Command{
		&command.Set{Header: command.Header{Key: []byte("k")}, Value: []byte("v")},
		&command.SessionOpen{
			Header: command.Header{Key: []byte("id")},
			Claim:  command.Claim{Token: []byte("t"), Lease: time.Second},
		},
		&command.Batch{Commands: []command.Command{&command.Get{Header: command.Header{Key: []byte("k")}}}},
		&command.Scan{Limit: 10},
	} {
		body := command.AppendRequest(nil, c)
		f.Add(append([]byte{requestCommand}, body...))
		f.Add(slices.Concat(appendMessage([]byte{requestRelay}, &relayHeader{Leader: 1}), []byte{requestCommand}, body))
	}
	f.Add(appendWakeRequest([]byte{requestWake}, []waitKey{{key: "k"}}))
	f.Fuzz(func(_ *testing.T, request []byte) {
		done := make(chan struct{})
		ex.Serve(ctx, sim.nodes[1].id, request, func([]byte, error) { close(done) })
		<-done
	})
}
