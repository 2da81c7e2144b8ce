package transport

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// FuzzPeer lets an authenticated peer send any bytes, as the client and as the server of a
// connection.
func FuzzPeer(f *testing.F) {
	f.Add(append(encoded(f, frame{question, 1, []byte("abc")}), encoded(f, frame{message, 2, nil})...))
	f.Add(encoded(f, frame{kind: ping}))
	f.Add(append(encoded(f, frame{answer, 1, []byte("abc")}), encoded(f, frame{failure, 1, []byte("why")})...))
	f.Add([]byte{0, 0, 0, 9, byte(refusal), 0, 0, 0, 0, 0, 0, 0, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, accepts := range []bool{true, false} {
			c, one, other := pipe(t)
			if accepts {
				one, other = other, one
			}
			c.Handle(serving(echo))
			go one.ask(t.Context(), nil)
			done := make(chan struct{})
			go func() { defer close(done); one.serve(c) }()
			go drain(other)
			other.out.SetWriteDeadline(time.Now().Add(patience))
			_, _ = other.tls.Write(b) // the other side may have ended it
			other.end(errors.New("the test is over"))
			<-done
		}
	})
}

// drain reads and drops what a peer writes.
func drain(co *conn) {
	for {
		if _, err := co.in.Discard(1); err != nil {
			return
		}
	}
}

func FuzzMeta(f *testing.F) {
	f.Add("0123456789abcdef", []byte(`{"p":"coatcheck-peer/5","n":"web1","a":"10.0.0.1:7947"}`))
	f.Add("x", []byte(`{`))
	cfg, _ := testConfig(f, 1)
	f.Fuzz(func(t *testing.T, id string, b []byte) {
		g := gossip{newCluster(cfg)}
		n := &memberlist.Node{Name: id, Addr: net.IPv4(10, 0, 0, 1), Port: 7946, Meta: b, State: memberlist.StateAlive}
		refused := g.NotifyAlive(n)
		g.NotifyJoin(n)
		for _, r := range g.alive {
			if r.parse() != nil || refused != nil {
				t.Fatalf("node %q is taken for %+v, and refused with: %v", id, r, refused)
			}
		}
	})
}
