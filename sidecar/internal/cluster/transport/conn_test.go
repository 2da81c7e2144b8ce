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

// pipe returns a host, and both ends of an in-memory connection to itself after the TLS handshake.
func pipe(t testing.TB) (c *Cluster, client, server *conn) {
	t.Helper()
	cfg, _ := testConfig(t, 1)
	c = newCluster(cfg)
	trust, err := cfg.readTrust()
	if err != nil {
		t.Fatal(err)
	}
	c.trust.Store(trust)
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	done := make(chan error, 1)
	go func() {
		var err error
		server, _, err = c.secure(t.Context(), b, tls.Server)
		done <- err
	}()
	client, _, err = c.secure(t.Context(), a, tls.Client)
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
	for _, co := range []*conn{client, server} {
		co.peer.ID, co.peer.MaxFrame = 256, cfg.MaxFrame
		co.out.heard.Store(false)
		co.out.SetDeadline(time.Time{})
	}
	return c, client, server
}

func TestPingsKeepAConnectionThatNobodyUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := pipe(t)
		go client.serve(c)
		go server.serve(c)
		time.Sleep(time.Hour)
		if client.ctx.Err() != nil || server.ctx.Err() != nil {
			t.Errorf("it ended: %v", context.Cause(client.ctx))
		}
		client.end(errors.New("the test is over"))
		synctest.Wait()
	})
}

func TestAPeerThatSaysNothingIsGivenUpInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := pipe(t)
		go drain(server) // it reads, and answers nothing
		start := time.Now()
		err := client.serve(c)
		if took := time.Since(start); took != silence || !errors.Is(err, errSilent) {
			t.Errorf("after %s: %v; want it after %s", took, err, silence)
		}
	})
}

func TestAPeerThatTakesNothingIsGivenUpInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, _ := pipe(t)
		client.out.heard.Store(true) // the silence counts a little later
		failed := make(chan error, 1)
		go func() {
			_, err := client.ask(t.Context(), nil)
			failed <- err
		}()
		start := time.Now()
		err := client.serve(c)
		if took := time.Since(start); took != silence || err == nil {
			t.Errorf("after %s: %v; want it after %s", took, err, silence)
		}
		if err := <-failed; !errors.Is(err, ErrNoAnswer) {
			t.Errorf("the question: %v", err)
		}
	})
}

func TestAnswersDoNotWaitForTheRestOfALargeFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, client, server := pipe(t)
		go server.serve(c)
		large := appendFrame(nil, frame{kind: message, body: make([]byte, 1000)})
		go client.tls.Write(append(appendFrame(nil, frame{kind: question}), large[:100]...))
		answered := make(chan kind, 1)
		go func() {
			f, _ := readFrame(client.in, client.limit)
			if f.kind == ping {
				f, _ = readFrame(client.in, client.limit)
			}
			answered <- f.kind
		}()
		synctest.Wait()
		select {
		case k := <-answered:
			if k != refusal {
				t.Errorf("the answer is of kind %d, want a refusal", k)
			}
		default:
			t.Error("there is no answer before the rest of the next frame has come")
		}
		client.end(errors.New("the test is over"))
		server.end(errors.New("the test is over"))
		synctest.Wait()
	})
}
