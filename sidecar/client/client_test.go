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
	"github.com/coatcheck/coatcheck/tests/check"
)

// script is a fake daemon. It answers the hello message, and then each request with the next of its
// answers. After the last answer it sends nothing more, or closes the connection if the test wants
// that.
func script(t *testing.T, closes bool, answers ...[]byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	check.Must(t, err)
	t.Cleanup(func() { l.Close() })
	greeting := response(1, func(w *wire.Writer) {
		w.Pairs(wire.Fields("server", "script", "max_frame", 1000))
	})
	go func() {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		buf := make([]byte, 64<<10)
		for _, answer := range append([][]byte{greeting}, answers...) {
			if _, err := nc.Read(buf); err != nil {
				return
			}
			for _, b := range answer { // in the smallest pieces
				nc.Write([]byte{b})
			}
		}
		if closes {
			nc.Close()
			return
		}
		io.Copy(io.Discard, nc)
		nc.Close()
	}()
	return path
}

func dial(t *testing.T, path string) *Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	c, err := Dial(ctx, path, "test")
	check.Must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func result(id uint32, value string) []byte {
	return response(id, func(w *wire.Writer) { w.Text(value) })
}

func TestDialTellsWhatIsWrong(t *testing.T) {
	dir := t.TempDir()
	stale := filepath.Join(dir, "stale")
	l, err := net.Listen("unix", stale)
	check.Must(t, err)
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	l.Close()
	for path, says := range map[string]string{
		filepath.Join(dir, "none"): "there is no such socket",
		stale:                      "no daemon listens",
	} {
		if _, err := Dial(t.Context(), path, "test"); err == nil || !strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v, want %q", path, err, says)
		}
	}
}

func TestNoAnswer(t *testing.T) {
	c := dial(t, script(t, false))
	late, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := c.Call(late, "server.ping", nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("in time: %v", err)
	}
	c = dial(t, script(t, false))
	cancelled, cancel := context.WithCancel(t.Context())
	time.AfterFunc(5*time.Millisecond, cancel)
	if _, err := c.Call(cancelled, "server.ping", nil); !errors.Is(err, context.Canceled) {
		t.Errorf("before it was cancelled: %v", err)
	}
	c = dial(t, script(t, true))
	if _, err := c.Call(t.Context(), "server.ping", nil); err == nil || !strings.Contains(err.Error(), "closed the connection") {
		t.Errorf("from a daemon that has gone: %v", err)
	}
}

func TestAnswersThatAreNot(t *testing.T) {
	for what, answer := range map[string][]byte{
		"to another request": result(77, "x"),
		"garbage":            {0, 0, 0, 1, 0xc0},
		"too large":          {0x7f, 0xff, 0xff, 0xff},
	} {
		c := dial(t, script(t, false, answer))
		if r, err := c.Call(t.Context(), "server.ping", nil); err == nil {
			t.Errorf("%s: %v", what, r)
		}
	}
}

func TestARequestAboveTheDaemonsLimitIsNotSent(t *testing.T) {
	c := dial(t, script(t, false, result(3, "fine")))
	var e *wire.Error
	if _, err := c.Call(t.Context(), "kv.set", wire.Fields("value", make([]byte, 1000))); !errors.As(err, &e) || e.Code != wire.TooLarge {
		t.Errorf("%v, want too_large", err)
	}
	if r, err := c.Call(t.Context(), "server.ping", nil); err != nil || r != "fine" {
		t.Errorf("the next request: %v, %v", r, err)
	}
}

// response returns the frame of an answer.
func response(id uint32, result func(*wire.Writer)) (frame []byte) {
	w := wire.NewWriter(&frame)
	w.Begin(id)
	result(w)
	w.End(0)
	return frame
}
