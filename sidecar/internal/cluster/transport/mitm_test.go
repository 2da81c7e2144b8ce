package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// between is an attacker between a host and another host's peer port.
type between struct {
	ln     net.Listener
	target atomic.Pointer[string]
	frozen atomic.Bool // accepts bytes and forwards none
	flip   atomic.Bool // changes the next bytes that it forwards

	mu       sync.Mutex
	recorded []byte     // what it passed on to the target
	conns    []net.Conn // guarded by mu
}

func stepBetween(t *testing.T) *between {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &between{ln: ln}
	t.Cleanup(func() {
		ln.Close()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, nc := range b.conns {
			nc.Close()
		}
	})
	return b
}

// stand starts to forward to a host.
func (b *between) stand(target string) {
	b.target.Store(&target)
	go func() {
		for {
			nc, err := b.ln.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", *b.target.Load())
			if err != nil {
				nc.Close()
				continue
			}
			b.mu.Lock()
			b.conns = append(b.conns, nc, out)
			b.mu.Unlock()
			go b.relay(out, nc, true)
			go b.relay(nc, out, false)
		}
	}()
}

func (b *between) relay(to, from net.Conn, record bool) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if err == nil && b.frozen.Load() {
			continue
		}
		part := buf[:n]
		if n > 0 && b.flip.CompareAndSwap(true, false) {
			part[n-1] ^= 1
		}
		if record {
			b.mu.Lock()
			b.recorded = append(b.recorded, part...)
			b.mu.Unlock()
		}
		if _, werr := to.Write(part); err != nil || werr != nil {
			return
		}
	}
}

// behind starts two hosts. The connection to the second one goes through b.
func behind(t *testing.T, b *between) (from, to *Cluster) {
	t.Helper()
	cfg2, _ := testConfig(t, 2)
	cfg2.PeerAdvertise = b.ln.Addr().String()
	cfg1, _ := testConfig(t, 1)
	withID(t, &cfg1, 0x100)
	withID(t, &cfg2, 0x200)
	to = begin(t, cfg2)
	b.stand(to.listener.Addr().String())
	cfg1.Join = []string{to.self.Gossip}
	from = begin(t, cfg1)
	meshed(t, from, to)
	return from, to
}

func TestRecordedBytesAreRefused(t *testing.T) {
	b := stepBetween(t)
	from, to := behind(t, b)
	var served atomic.Int32
	to.Handle(serving(func(context.Context, uint64, []byte) ([]byte, error) {
		served.Add(1)
		return nil, nil
	}))
	if _, err := from.own(t, to).ask(t.Context(), []byte("once only")); err != nil {
		t.Fatal(err)
	}
	b.mu.Lock()
	recorded := bytes.Clone(b.recorded)
	b.mu.Unlock()
	nc, err := net.Dial("tcp", *b.target.Load())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(patience))
	if _, err := nc.Write(recorded); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(nc); err != nil && isTimeout(err) {
		t.Error("the connection is kept open")
	}
	if n := served.Load(); n != 1 {
		t.Errorf("the question was served %d times", n)
	}
	if n := to.connections(); n != 1 {
		t.Errorf("there are %d connections", n)
	}
	if _, err := from.own(t, to).ask(t.Context(), nil); err != nil {
		t.Errorf("the true connection: %v", err)
	}
}

// connections returns how many peers are connected to this host.
func (c *Cluster) connections() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.conns)
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}

func TestChangedBytesEndTheConnection(t *testing.T) {
	b := stepBetween(t)
	from, to := behind(t, b)
	to.Handle(serving(echo))
	for range 10 {
		co := from.own(t, to)
		b.flip.Store(true)
		got, err := co.ask(t.Context(), []byte("whole"))
		if err == nil && string(got) != "whole" {
			t.Fatalf("got %q", got)
		}
		until(t, "the connection ends", func() bool { return co.ctx.Err() != nil }, func() string { return "it goes on" })
	}
}

func TestConnectionsThatAreLedElsewhereAreRefused(t *testing.T) {
	third, _ := testConfig(t, 3)
	other := begin(t, third)
	for what, c := range map[string]struct {
		target func(from *Cluster) string
		reason string
	}{
		"back to the asker":              {func(from *Cluster) string { return from.listener.Addr().String() }, "answers there"},
		"to another host of the cluster": {func(*Cluster) string { return other.listener.Addr().String() }, "answers there"},
	} {
		t.Run(what, func(t *testing.T) {
			b := stepBetween(t)
			from, to := behind(t, b)
			for _, c := range []*Cluster{from, other} {
				c.Handle(serving(func(context.Context, uint64, []byte) ([]byte, error) {
					t.Error("a question for another is served")
					return nil, nil
				}))
			}
			elsewhere := c.target(from)
			b.target.Store(&elsewhere)
			from.own(t, to).end(errors.New("cut by the test"))
			var err error
			until(t, "the asker finds out", func() bool {
				_, err = from.dial(t.Context(), to.self)
				return err != nil && strings.Contains(err.Error(), c.reason)
			}, func() string { return fmt.Sprint(err) })
		})
	}
}

func TestASilentConnectionIsGivenUp(t *testing.T) {
	t.Parallel()
	b := stepBetween(t)
	from, to := behind(t, b)
	to.Handle(serving(echo))
	co := from.own(t, to)
	b.frozen.Store(true)
	if _, err := co.ask(t.Context(), nil); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("got %v", err)
	}
	until(t, "both sides give it up", func() bool { return from.connections()+to.connections() == 0 }, func() string { return "a connection" })
	b.frozen.Store(false)
	if _, err := from.own(t, to).ask(t.Context(), nil); err != nil {
		t.Errorf("they do not speak again: %v", err)
	}
}
