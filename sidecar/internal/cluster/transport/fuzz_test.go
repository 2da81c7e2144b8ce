package transport

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// FuzzPeer feeds arbitrary bytes from an authenticated peer to both ends of a connection.
func FuzzPeer(f *testing.F) {
	f.Add(append(encodeFrame(f, frame{kindRequest, 1, []byte("abc")}), encodeFrame(f, frame{kindMessage, 2, nil})...))
	f.Add(encodeFrame(f, frame{kind: kindPing}))
	f.Add(append(encodeFrame(f, frame{kindResponse, 1, []byte("abc")}), encodeFrame(f, frame{kindError, 1, []byte("reason")})...))
	f.Add([]byte{0, 0, 0, 9, byte(kindRequestRejected), 0, 0, 0, 0, 0, 0, 0, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, asServer := range []bool{true, false} {
			c, receiver, sender := newPipe(t)
			if asServer {
				receiver, sender = sender, receiver
			}
			c.Handle(requestFunc(echo))
			go receiver.roundTrip(t.Context(), nil)
			done := make(chan struct{})
			go func() { defer close(done); receiver.serve(c) }()
			go discardInput(sender)
			sender.out.SetWriteDeadline(time.Now().Add(testTimeout))
			_, _ = sender.tls.Write(b) // the receiver may already have closed the connection
			sender.cancel(errors.New("test finished"))
			<-done
		}
	})
}

// discardInput reads from co until it closes.
func discardInput(co *conn) {
	for {
		if _, err := co.in.Discard(1); err != nil {
			return
		}
	}
}

func FuzzMeta(f *testing.F) {
	f.Add(goldenAddress.Node+"-01234567", []byte(`{"p":"coatcheck-peer/7","n":"web1","a":"10.0.0.1:7947"}`))
	f.Add("x", []byte(`{`))
	cfg, _ := testConfig(f, 1)
	f.Fuzz(func(t *testing.T, id string, b []byte) {
		g := gossipDelegate{newCluster(cfg)}
		n := &memberlist.Node{Name: id, Addr: net.IPv4(10, 0, 0, 1), Port: 7946, Meta: b, State: memberlist.StateAlive}
		aliveErr := g.NotifyAlive(n)
		g.NotifyJoin(n)
		for _, r := range g.discovered {
			if r.parse() != nil || aliveErr != nil {
				t.Fatalf("invalid node %q was recorded as %+v; NotifyAlive error: %v", id, r, aliveErr)
			}
		}
	})
}
