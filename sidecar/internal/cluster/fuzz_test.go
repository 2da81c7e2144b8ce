package cluster

import (
	"context"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// FuzzReceive: no packet of a peer makes a host panic, whatever the host has taken in before.
func FuzzReceive(f *testing.F) {
	w := newWorld(f, 1, 3)
	w.settle()
	for _, h := range w.hosts {
		h.ask(&store.Command{Op: store.OpSet, Key: []byte("k"), Value: []byte("v"), If: store.IfAbsent},
			func(store.Result, error) {})
	}
	to, from := w.hosts[0], w.hosts[1]
	seeds := 0
	to.engine.cfg.Send = func(_ uint64, packet []byte) {
		if seeds < 50 {
			f.Add(slices.Clone(packet))
			seeds++
		}
	}
	w.pass(500)
	f.Fuzz(func(_ *testing.T, packet []byte) { to.engine.Receive(from.id, packet) })
}

// FuzzServe: no question of a peer makes a host panic.
func FuzzServe(f *testing.F) {
	w := newWorld(f, 1, 3)
	w.settle()
	a := NewExecutor(Routing{
		Engine: w.hosts[0].engine, Wake: func(store.Space, bool, string) {},
		Call:        func(context.Context, uint64, []byte) ([]byte, error) { return nil, journal.ErrNotDecided },
		Reservation: func(string) tenant.Reservation { return tenant.Reservation{} },
	})
	over, end := context.WithCancel(context.Background())
	end()
	for _, c := range []store.Command{
		{Op: store.OpSet, Key: []byte("k"), Value: []byte("v")},
		{Op: store.OpSessionOpen, Key: []byte("id"), Token: []byte("t"), Lease: 1000},
		{Op: store.OpBatch, Batch: []store.Command{{Op: store.OpGet, Key: []byte("k")}}},
		{Op: store.OpScan, Limit: 10},
	} {
		body := store.AppendCommand(nil, &c)
		f.Add(append([]byte{questionCommand}, body...))
		f.Add(slices.Concat(appendMessage([]byte{questionPass}, &relayHeader{Leader: 1}), []byte{questionCommand}, body))
	}
	f.Add(appendNames([]byte{questionWake}, []name{{key: "k"}}))
	f.Fuzz(func(_ *testing.T, question []byte) {
		answered := make(chan struct{})
		a.Serve(over, w.hosts[1].id, question, func([]byte, error) { close(answered) })
		<-answered
	})
}
