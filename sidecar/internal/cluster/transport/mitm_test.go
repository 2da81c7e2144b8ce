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

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// mitmProxy is a man-in-the-middle attacker in front of a node's peer port.
type mitmProxy struct {
	ln          net.Listener
	target      atomic.Pointer[string]
	blackhole   atomic.Bool // discard all traffic
	corruptNext atomic.Bool // flip one bit in the next chunk

	mu       sync.Mutex
	recorded []byte     // bytes forwarded to the target; guarded by mu
	conns    []net.Conn // guarded by mu
}

func newMITMProxy(t *testing.T) *mitmProxy {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	proxy := &mitmProxy{ln: ln}
	t.Cleanup(func() {
		ln.Close()
		proxy.mu.Lock()
		defer proxy.mu.Unlock()
		for _, nc := range proxy.conns {
			nc.Close()
		}
	})
	return proxy
}

// forwardTo starts proxying connections to target.
func (proxy *mitmProxy) forwardTo(target string) {
	proxy.target.Store(&target)
	go func() {
		for {
			nc, err := proxy.ln.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", *proxy.target.Load())
			if err != nil {
				nc.Close()
				continue
			}
			proxy.mu.Lock()
			proxy.conns = append(proxy.conns, nc, out)
			proxy.mu.Unlock()
			go proxy.relay(out, nc, true)
			go proxy.relay(nc, out, false)
		}
	}()
}

func (proxy *mitmProxy) relay(to, from net.Conn, record bool) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if err == nil && proxy.blackhole.Load() {
			continue
		}
		chunk := buf[:n]
		if n > 0 && proxy.corruptNext.CompareAndSwap(true, false) {
			chunk[n-1] ^= 1
		}
		if record {
			proxy.mu.Lock()
			proxy.recorded = append(proxy.recorded, chunk...)
			proxy.mu.Unlock()
		}
		if _, werr := to.Write(chunk); err != nil || werr != nil {
			return
		}
	}
}

// startProxiedPair starts two nodes whose connection passes through proxy.
func startProxiedPair(t *testing.T, proxy *mitmProxy) (from, to *Cluster) {
	t.Helper()
	cfg2, _ := testConfig(t, 2)
	cfg2.PeerAdvertise = proxy.ln.Addr().String()
	cfg1, _ := testConfig(t, 1)
	names := namesByID(2)
	cfg1.Name, cfg2.Name = names[0], names[1]
	to = startNode(t, cfg2)
	proxy.forwardTo(to.listener.Addr().String())
	cfg1.Join = []string{to.self.Gossip}
	from = startNode(t, cfg1)
	awaitFullMesh(t, from, to)
	return from, to
}

func TestMITM_ReplayIsRejected(t *testing.T) {
	proxy := newMITMProxy(t)
	from, to := startProxiedPair(t, proxy)
	var served atomic.Int32
	to.Handle(requestFunc(func(context.Context, uint64, []byte) ([]byte, error) {
		served.Add(1)
		return nil, nil
	}))
	if _, err := from.awaitConn(t, to).roundTrip(t.Context(), []byte("once only")); err != nil {
		t.Fatal(err)
	}
	proxy.mu.Lock()
	recorded := bytes.Clone(proxy.recorded)
	proxy.mu.Unlock()
	nc, err := net.Dial("tcp", *proxy.target.Load())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(testTimeout))
	if _, err := nc.Write(recorded); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(nc); err != nil && isTimeout(err) {
		t.Error("connection was not closed")
	}
	if n := served.Load(); n != 1 {
		t.Errorf("request was served %d times, want 1", n)
	}
	if n := to.connCount(); n != 1 {
		t.Errorf("got %d connections, want 1", n)
	}
	if _, err := from.awaitConn(t, to).roundTrip(t.Context(), nil); err != nil {
		t.Errorf("request on the original connection: %v", err)
	}
}

// connCount returns the number of connected peers.
func (c *Cluster) connCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.servers) + len(c.agents)
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}

func TestMITM_TamperingClosesConnection(t *testing.T) {
	proxy := newMITMProxy(t)
	from, to := startProxiedPair(t, proxy)
	to.Handle(requestFunc(echo))
	for range 10 {
		co := from.awaitConn(t, to)
		proxy.corruptNext.Store(true)
		got, err := co.roundTrip(t.Context(), []byte("intact"))
		if err == nil && string(got) != "intact" {
			t.Fatalf("got %q", got)
		}
		eventually(t, "the connection to close", func() bool { return co.ctx.Err() != nil }, func() string { return "still open" })
	}
}

func TestMITM_RedirectIsRejected(t *testing.T) {
	third, _ := testConfig(t, 3)
	other := startNode(t, third)
	for name, c := range map[string]struct {
		target func(from *Cluster) string
		reason string
	}{
		"reflected to the dialer":    {func(from *Cluster) string { return from.listener.Addr().String() }, "node ID mismatch"},
		"redirected to another node": {func(*Cluster) string { return other.listener.Addr().String() }, "node ID mismatch"},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := newMITMProxy(t)
			from, to := startProxiedPair(t, proxy)
			for _, c := range []*Cluster{from, other} {
				c.Handle(requestFunc(func(context.Context, uint64, []byte) ([]byte, error) {
					t.Error("served a request addressed to another node")
					return nil, nil
				}))
			}
			elsewhere := c.target(from)
			proxy.target.Store(&elsewhere)
			from.awaitConn(t, to).cancel(errors.New("closed by test"))
			var err error
			eventually(t, "the dialer to detect the redirect", func() bool {
				_, err = from.dial(t.Context(), targetOf(to))
				return err != nil && strings.Contains(err.Error(), c.reason)
			}, func() string { return fmt.Sprint(err) })
		})
	}
}

func TestMITM_BlackholedConnectionTimesOut(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	proxy := newMITMProxy(t)
	from, to := startProxiedPair(t, proxy)
	to.Handle(requestFunc(echo))
	co := from.awaitConn(t, to)
	proxy.blackhole.Store(true)
	if _, err := co.roundTrip(t.Context(), nil); !errors.Is(err, ErrNoResponse) {
		t.Errorf("unexpected result: err = %v", err)
	}
	eventually(t, "both nodes to disconnect", func() bool { return from.connCount()+to.connCount() == 0 }, func() string { return "still connected" })
	proxy.blackhole.Store(false)
	if _, err := from.awaitConn(t, to).roundTrip(t.Context(), nil); err != nil {
		t.Errorf("request after reconnecting: %v", err)
	}
}

func TestRejoin_StaleConnectionDelaysMovedServerByPeerTimeout(t *testing.T) {
	t.Parallel()
	proxy := newMITMProxy(t)
	from, to := startProxiedPair(t, proxy)
	proxy.blackhole.Store(true) // the old incarnation appears to hang
	start := time.Now()
	cfg, _ := testConfig(t, 3)
	cfg.Name, cfg.Join = to.self.Name, []string{from.self.Gossip}
	moved := startNode(t, cfg)
	awaitFullMesh(t, from, moved)
	if took := time.Since(start); took > peerTimeout+2*time.Second {
		t.Errorf("connected after %s, want about %s", took, peerTimeout)
	}
}
