package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// FuzzReceive: no packet of a peer makes a host panic, whatever the host has taken in before.
func FuzzReceive(f *testing.F) {
	w := newWorld(f, 1, 3)
	w.settle()
	for _, h := range w.hosts {
		h.ask(&command.Set{Header: command.Header{Key: []byte("k")}, Value: []byte("v"), If: command.IfAbsent},
			func(command.Result, error) {})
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
		Engine: w.hosts[0].engine, Wake: func(command.Keyspace, bool, string) {},
		Call:        func(context.Context, uint64, []byte) ([]byte, error) { return nil, command.ErrUnavailable },
		Reservation: func(string) tenant.Reservation { return tenant.Reservation{} },
	})
	over, end := context.WithCancel(context.Background())
	end()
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
