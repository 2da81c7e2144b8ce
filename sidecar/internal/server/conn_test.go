package server

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tests/check"
)

// lines is a protocol: it repeats each line that it reads. The line "end" ends the connection.
type lines struct {
	*Conn
	timeout time.Duration // for a line to arrive
}

func (l *lines) Serve(in []byte) (used int, err error) {
	for {
		line, _, whole := bytes.Cut(in[used:], []byte{'\n'})
		switch {
		case !whole:
			return used, nil
		case string(line) == "end":
			return used, io.EOF
		case len(line) == 0:
			return used, errors.New("an empty line")
		}
		used += len(line) + 1
		l.Out = append(append(l.Out, line...), '\n')
	}
}

func (l *lines) ReadBy(int) time.Time {
	if l.Began.IsZero() {
		return time.Time{}
	}
	return l.Began.Add(l.timeout)
}

func (l *lines) Explain(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = os.ErrDeadlineExceeded
	}
	l.Out = fmt.Appendln(l.Out, err)
}
func (l *lines) Peer() []any { return []any{"client", "test"} }

func (l *lines) serve() {
	defer l.Close()
	l.Run()
}

// serverOf returns a server that does not listen.
func serverOf() *Server {
	listener, _ := net.Listen("tcp", "127.0.0.1:0")
	listener.Close()
	return New(listener, slog.New(slog.DiscardHandler), time.Second)
}

// open returns the server's and the client's end of a connection.
func open(t *testing.T, s *Server, limits tenant.Limits) (*lines, net.Conn) {
	t.Helper()
	server, client := pair(t)
	l := &lines{timeout: 20 * time.Second}
	var err error
	if l.Conn, err = s.NewConn(server, l); err != nil || !l.Join(tenant.New("a", limits, nil)) {
		t.Fatal("no connection:", err)
	}
	return l, client
}

// TestMessagesAreAnswered: and a client that breaks a rule reads why.
func TestMessagesAreAnswered(t *testing.T) {
	for in, want := range map[string]string{
		"a\nb\nend\nc\n":   "a\nb\n",
		"a\n\nb\n":         "a\nan empty line\n",
		"a\nunfinished":    "a\n" + os.ErrDeadlineExceeded.Error() + "\n",
		"a\n" + long + "x": "a\n" + ErrUnfinished.Error() + "\n",
	} {
		l, client := open(t, serverOf(), tenant.Limits{Unfinished: 100 << 10})
		if strings.HasSuffix(in, "unfinished") {
			l.timeout = 10 * time.Millisecond
		}
		joined := l.Tenant
		go func() {
			io.WriteString(client, in)
		}()
		l.s.Go(l.Conn, l.serve)
		got, err := io.ReadAll(client)
		if string(got) != want || err != nil && !strings.Contains(err.Error(), "reset") {
			t.Errorf("%.20q: answered %q, %v; want %q", in, got, err, want)
		}
		l.s.Close()
		if l.Leave(); joined.Unfinished.Used() != 0 || joined.Connections.Used() != 0 || joined.Unread.Used() != 0 {
			t.Errorf("%.20q: the tenant's quotas are still in use", in)
		}
	}
}

// long is more than a tenant of the test may leave unfinished.
var long = strings.Repeat("x", 200<<10)

// TestIdleConnectionsHoldNoBuffers: Idle connections give their buffers to other connections.
func TestIdleConnectionsHoldNoBuffers(t *testing.T) {
	c, _ := open(t, serverOf(), tenant.Limits{})
	if err := c.grow(); err != nil || c.pooled == nil || cap(c.in) < firstBuffer {
		t.Fatalf("it has no room: %v", err)
	}
	if c.pause(); c.pooled != nil || c.in != nil || c.Out != nil {
		t.Error("it is silent and keeps its buffers")
	}
	check.Must(t, c.grow())
	c.in = append(c.in, 1)
	if c.pause(); c.pooled == nil || c.readBy.IsZero() {
		t.Error("it is in the middle of a message: it has lost what has arrived, or has all time")
	}
}

// TestWhoIsTurnedAwayReadsWhy: a rejected client reads the reason although it was still sending.
func TestWhoIsTurnedAwayReadsWhy(t *testing.T) {
	s := serverOf()
	l, client := open(t, s, tenant.Limits{})
	l.Out = append(l.Out, "no room"...)
	l.Reject()
	if _, err := io.WriteString(client, "hello"); err != nil {
		t.Errorf("while it says hello: %v", err)
	}
	if words, err := io.ReadAll(client); err != nil || string(words) != "no room" {
		t.Errorf("it reads %q, %v", words, err)
	}
	client.Close()
	check.Until(t, "nobody leaves any more", func() bool { return s.leaving.Load() == 0 })
}

// TestLimitedLog: each message is written once in ten seconds, for each tenant, and the next line
// says how many were skipped.
func TestLimitedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		log := LimitLog(slog.New(slog.NewTextHandler(&b, nil)).With("socket", "s"))
		write := func() {
			for range 100 {
				log.Warn("refused", "tenant", "a", "pid", 1)
				log.With("pid", 2).Warn("refused", "tenant", "b")
				log.Warn("closed")
			}
		}
		for _, unlogged := range []string{"unlogged=0\n", "unlogged=99\n"} {
			b.Reset()
			write()
			lines := b.String()
			if strings.Count(lines, "\n") != 3 || strings.Count(lines, "socket=s") != 3 || strings.Count(lines, unlogged) != 3 {
				t.Errorf("want one line of each kind with %s, got\n%s", unlogged, lines)
			}
			time.Sleep(logInterval)
		}
	})
}
