package client

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startFakeDaemon completes the handshake and sends one canned response per request. When it runs
// out of responses, it either disconnects or stops responding. It returns the socket path.
func startFakeDaemon(t *testing.T, disconnect bool, responses ...[]byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	check.Must(t, err)
	t.Cleanup(func() { l.Close() })
	hello := encodeResponse(1, func(w *wire.Writer) {
		w.Pairs(wire.Fields("server", "fake", "max_frame", 1000))
	})
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		buf := make([]byte, 64<<10)
		for _, response := range append([][]byte{hello}, responses...) {
			if _, err := conn.Read(buf); err != nil {
				return
			}
			for _, b := range response { // byte by byte, to exercise partial reads
				conn.Write([]byte{b})
			}
		}
		if disconnect {
			conn.Close()
			return
		}
		io.Copy(io.Discard, conn)
		conn.Close()
	}()
	return path
}

func mustDial(t *testing.T, path string) *Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	c, err := Dial(ctx, path, "test")
	check.Must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func encodeTextResponse(id uint32, value string) []byte {
	return encodeResponse(id, func(w *wire.Writer) { w.Text(value) })
}

func TestDial_ExplainsFailure(t *testing.T) {
	dir := t.TempDir()
	stale := filepath.Join(dir, "stale")
	l, err := net.Listen("unix", stale)
	check.Must(t, err)
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	l.Close()
	for path, want := range map[string]string{
		filepath.Join(dir, "none"): "no such socket",
		stale:                      "connection refused",
	} {
		if _, err := Dial(t.Context(), path, "test"); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v, want %q", path, err, want)
		}
	}
}

func TestCall_FailsWithoutResponse(t *testing.T) {
	c := mustDial(t, startFakeDaemon(t, false))
	expiring, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := c.Call(expiring, "server.ping", nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after the deadline: error = %v, want DeadlineExceeded", err)
	}
	c = mustDial(t, startFakeDaemon(t, false))
	canceled, cancel := context.WithCancel(t.Context())
	time.AfterFunc(5*time.Millisecond, cancel)
	if _, err := c.Call(canceled, "server.ping", nil); !errors.Is(err, context.Canceled) {
		t.Errorf("after cancellation: error = %v, want Canceled", err)
	}
	c = mustDial(t, startFakeDaemon(t, true))
	if _, err := c.Call(t.Context(), "server.ping", nil); err == nil || !strings.Contains(err.Error(), "closed the connection") {
		t.Errorf("after a disconnect: error = %v, want a closed connection", err)
	}
}

func TestCall_RejectsInvalidResponse(t *testing.T) {
	for name, response := range map[string][]byte{
		"wrong request ID": encodeTextResponse(77, "x"),
		"garbage":          {0, 0, 0, 1, 0xc0},
		"too large":        {0x7f, 0xff, 0xff, 0xff},
	} {
		c := mustDial(t, startFakeDaemon(t, false, response))
		if r, err := c.Call(t.Context(), "server.ping", nil); err == nil {
			t.Errorf("%s: result = %v, want an error", name, r)
		}
	}
}

func TestCall_RejectsOversizedRequestLocally(t *testing.T) {
	c := mustDial(t, startFakeDaemon(t, false, encodeTextResponse(3, "fine")))
	var e *wire.Error
	if _, err := c.Call(t.Context(), "kv.set", wire.Fields("value", make([]byte, 1000))); !errors.As(err, &e) || e.Code != wire.TooLarge {
		t.Errorf("%v, want too_large", err)
	}
	if r, err := c.Call(t.Context(), "server.ping", nil); err != nil || r != "fine" {
		t.Errorf("next request = %v, %v; want the connection to remain usable", r, err)
	}
}

func TestCallInto(t *testing.T) {
	fromNewerDaemon := encodeResponse(2, func(w *wire.Writer) {
		w.Pairs(wire.Fields("fencing_token", 7, "future_field", true, "waited_ms", 3))
	})
	c := mustDial(t, startFakeDaemon(t, false, fromNewerDaemon, encodeTextResponse(3, "not a map")))
	var grant wire.LockAcquireResponse
	check.Must(t, c.CallInto(t.Context(), "lock.acquire", nil, &grant))
	if want := (wire.LockAcquireResponse{FencingToken: 7, WaitedMillis: 3}); grant != want {
		t.Errorf("result = %+v, want %+v", grant, want)
	}
	if err := c.CallInto(t.Context(), "lock.acquire", nil, &grant); !errors.Is(err, wire.ErrMalformed) {
		t.Errorf("result of the wrong type: %v, want ErrMalformed", err)
	}
}

func encodeResponse(id uint32, writeResult func(*wire.Writer)) (frame []byte) {
	w := wire.NewWriter(&frame)
	w.BeginResponse(id)
	writeResult(w)
	w.EndFrame(0)
	return frame
}
