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
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// echoConn is a Protocol that echoes lines. "end" closes the connection; an empty line is an error.
type echoConn struct {
	*Conn
	timeout time.Duration // for completing a partial line
}

func (c *echoConn) Serve(in []byte) (consumed int, err error) {
	for {
		line, _, complete := bytes.Cut(in[consumed:], []byte{'\n'})
		switch {
		case !complete:
			return consumed, nil
		case string(line) == "end":
			return consumed, io.EOF
		case len(line) == 0:
			return consumed, errors.New("empty line")
		}
		consumed += len(line) + 1
		c.Out = append(append(c.Out, line...), '\n')
	}
}

func (c *echoConn) ReadDeadline(int) time.Time {
	if c.PartialSince.IsZero() {
		return time.Time{}
	}
	return c.PartialSince.Add(c.timeout)
}

func (c *echoConn) AppendCloseReason(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = os.ErrDeadlineExceeded
	}
	c.Out = fmt.Appendln(c.Out, err)
}

func (c *echoConn) LogAttrs() []any { return []any{"client", "test"} }

func (*echoConn) Commit() {}

func (c *echoConn) serve() {
	defer c.Close()
	c.Run()
}

// newTestServer returns a Server whose listener is already closed.
func newTestServer(t *testing.T) *Server {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check.Must(t, err)
	listener.Close()
	return New(listener, slog.New(slog.DiscardHandler), time.Second)
}

// newEchoConn returns the server and client ends of a connection.
func newEchoConn(t *testing.T, s *Server, limits tenant.Limits) (*echoConn, net.Conn) {
	t.Helper()
	server, client := newSocketPair(t)
	c := &echoConn{timeout: 20 * time.Second}
	var err error
	c.Conn, err = s.NewConn(server, c)
	check.Must(t, err)
	if !c.JoinTenant(tenant.New("a", limits)) {
		t.Fatal("tenant rejected the connection")
	}
	return c, client
}

func TestRun_SendsResponsesAndCloseReason(t *testing.T) {
	oversized := strings.Repeat("x", 200<<10)
	for in, want := range map[string]string{
		"a\nb\nend\nc\n":  "a\nb\n",
		"a\n\nb\n":        "a\nempty line\n",
		"a\npartial":      "a\n" + os.ErrDeadlineExceeded.Error() + "\n",
		"a\n" + oversized: "a\n" + ErrInputBufferFull.Error() + "\n",
	} {
		c, client := newEchoConn(t, newTestServer(t), tenant.Limits{InputBuffer: 100 << 10})
		if strings.HasSuffix(in, "partial") {
			c.timeout = 10 * time.Millisecond
		}
		owner := c.Tenant
		go func() {
			io.WriteString(client, in)
		}()
		c.server.Go(c.Conn, c.serve)
		got, err := io.ReadAll(client)
		if string(got) != want || err != nil && !strings.Contains(err.Error(), "reset") {
			t.Errorf("%.20q: got %q, %v; want %q", in, got, err, want)
		}
		c.server.Close()
		c.LeaveTenant()
		if owner.InputBuffer.Used() != 0 || owner.Connections.Used() != 0 || owner.OutputBuffer.Used() != 0 {
			t.Errorf("%.20q: tenant quota leaked", in)
		}
	}
}

// A client that keeps the socket full never lets the connection block and set its next deadline.
func TestConn_IgnoresDeadlineOfServedRequest(t *testing.T) {
	c, client := newEchoConn(t, newTestServer(t), tenant.Limits{})
	c.timeout = 0
	check.Must(t, c.growInput())
	c.in = append(c.in, 'a')
	check.Must(t, c.prepareToBlock())
	c.in = append(c.in, '\n')
	check.Must(t, c.serveInput())

	_, err := io.WriteString(client, "b")
	check.Must(t, err)
	check.Must(t, c.readInput())
	if err := c.readInput(); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("waiting for the rest of the next request: %v, want a timeout", err)
	}
}

func TestConn_ReleasesBuffersOnlyWhenIdle(t *testing.T) {
	c, _ := newEchoConn(t, newTestServer(t), tenant.Limits{})
	if err := c.growInput(); err != nil || c.pooled == nil || cap(c.in) < initialBufferSize {
		t.Fatalf("no input buffer after growInput: %v", err)
	}
	check.Must(t, c.prepareToBlock())
	if c.pooled != nil || c.in != nil || c.Out != nil {
		t.Error("idle connection retains its buffers")
	}
	check.Must(t, c.growInput())
	c.in = append(c.in, 1)
	check.Must(t, c.prepareToBlock())
	if c.pooled == nil || c.readDeadline.IsZero() {
		t.Error("a partial request must keep its buffer and have a read deadline")
	}
}

func TestRun_ChargesAndReleasesLargeInputBuffer(t *testing.T) {
	const limit = 200 << 10
	s := newTestServer(t)
	defer s.Close()
	c, client := newEchoConn(t, s, tenant.Limits{InputBuffer: limit})
	quota := &c.Tenant.InputBuffer
	s.Go(c.Conn, c.serve)

	line := strings.Repeat("x", 90<<10)
	_, err := io.WriteString(client, line)
	check.Must(t, err)
	check.Eventually(t, "the partial request is charged", func() bool { return quota.Used() >= int64(len(line)) })

	_, err = io.WriteString(client, "\n")
	check.Must(t, err)
	_, err = io.CopyN(io.Discard, client, int64(len(line)+1))
	check.Must(t, err)
	check.Eventually(t, "the idle connection holds no quota", func() bool { return quota.Used() == 0 })
}

func TestReject_SendsReason(t *testing.T) {
	s := newTestServer(t)
	c, client := newEchoConn(t, s, tenant.Limits{})
	c.Out = append(c.Out, "rejected"...)
	c.Reject()
	if _, err := io.WriteString(client, "hello"); err != nil {
		t.Errorf("write after rejection: %v", err)
	}
	if got, err := io.ReadAll(client); err != nil || string(got) != "rejected" {
		t.Errorf("read %q, %v; want the reason", got, err)
	}
	client.Close()
	check.Eventually(t, "the lingering connection is closed", func() bool { return s.lingering.Load() == 0 })
}
