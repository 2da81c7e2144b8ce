package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// newPipe returns an unstarted node and both ends of an authenticated in-memory connection.
func newPipe(t testing.TB) (c *Cluster, client, server *conn) {
	t.Helper()
	cfg, _ := testConfig(t, 1)
	c = newCluster(cfg)
	credentials, err := cfg.loadCredentials()
	if err != nil {
		t.Fatal(err)
	}
	c.credentials.Store(credentials)
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	done := make(chan error, 1)
	go func() {
		var err error
		server, _, err = c.handshakeTLS(t.Context(), b, tls.Server)
		done <- err
	}()
	client, _, err = c.handshakeTLS(t.Context(), a, tls.Client)
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
	for _, co := range []*conn{client, server} {
		co.peer.ID = 1 << 32
		co.peer.MaxFrame = cfg.MaxFrame
		co.out.received.Store(false)
		co.out.SetDeadline(time.Time{})
	}
	return c, client, server
}

func TestKeepalive_KeepsIdleConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := newPipe(t)
		go client.serve(c)
		go server.serve(c)
		time.Sleep(time.Hour)
		if client.ctx.Err() != nil || server.ctx.Err() != nil {
			t.Errorf("idle connection closed: %v", context.Cause(client.ctx))
		}
		client.cancel(errors.New("test finished"))
		synctest.Wait()
	})
}

func TestKeepalive_TimesOutUnresponsivePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := newPipe(t)
		go discardInput(server) // the peer reads but never writes
		start := time.Now()
		err := client.serve(c)
		if took := time.Since(start); took != peerTimeout || !errors.Is(err, errPeerTimeout) {
			t.Errorf("closed after %s with %v, want a timeout after %s", took, err, peerTimeout)
		}
	})
}

func TestConn_WriteTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, _ := newPipe(t)
		client.out.received.Store(true) // let the write timeout fire before the keepalive timeout
		failed := make(chan error, 1)
		go func() {
			_, err := client.roundTrip(t.Context(), nil)
			failed <- err
		}()
		start := time.Now()
		err := client.serve(c)
		if took := time.Since(start); took != peerTimeout || err == nil {
			t.Errorf("closed after %s with %v, want a timeout after %s", took, err, peerTimeout)
		}
		if err := <-failed; !errors.Is(err, ErrNoResponse) {
			t.Errorf("pending call: got %v, want ErrNoResponse", err)
		}
	})
}

func TestServe_PartialFrameDoesNotDelayResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := newPipe(t)
		go server.serve(c)
		large := appendFrame(nil, frame{kind: kindMessage, body: make([]byte, 1000)})
		go client.tls.Write(append(appendFrame(nil, frame{kind: kindRequest}), large[:100]...))
		responses := make(chan kind, 1)
		go func() {
			f, _ := readFrame(client.in, client.limit)
			if f.kind == kindPing {
				f, _ = readFrame(client.in, client.limit)
			}
			responses <- f.kind
		}()
		synctest.Wait()
		select {
		case k := <-responses:
			if k != kindRequestRejected {
				t.Errorf("response kind = %d, want kindRequestRejected", k)
			}
		default:
			t.Error("response was delayed by a partially received frame")
		}
		client.cancel(errors.New("test finished"))
		server.cancel(errors.New("test finished"))
		synctest.Wait()
	})
}
