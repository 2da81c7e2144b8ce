package php

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tests/check"
)

const limit = check.Patience

// testServer is a server on a real socket, with a real locker and store.
type testServer struct {
	t    testing.TB
	s    *Server
	l    *locks.Locker
	path string
	log  *check.Log
}

// open starts a server with an empty store. change can change the usual settings.
func open(t testing.TB, change func(*Config, *locks.Config)) *testServer {
	t.Helper()
	return openOver(t, journal.NewLocal(store.New(store.Limits{}), now, nil), change)
}

func now() int64 { return time.Now().UnixMilli() }

// openOver is like open, with another executor.
func openOver(t testing.TB, executor command.Executor, change func(*Config, *locks.Config)) *testServer {
	t.Helper()
	log, lines := check.NewLog()
	h := &testServer{t: t, path: filepath.Join(t.TempDir(), "s"), log: lines}
	reg := prometheus.NewRegistry()
	cfg := Config{
		Path: h.path, File: server.SocketPermissions{Mode: 0o660}, Tenant: tenant.New("default", tenant.Limits{}, nil), MaxFrame: 1 << 20,
		Connections: tenant.NewQuota(100), Timeout: limit, Version: "test",
		Log: log, Metrics: NewMetrics(reg),
		Status: func() (wire.Pairs, error) { return wire.Fields("version", "test"), nil },
	}
	lcfg := locks.Config{
		Lease: 30 * time.Second, MaxHold: 10 * time.Minute,
		Log: log, Metrics: locks.NewMetrics(reg),
	}
	if change != nil {
		change(&cfg, &lcfg)
	}
	h.l = locks.New(executor, lcfg)
	var err error
	if h.s, err = Listen(cfg, h.l); err != nil {
		t.Fatal(err)
	}
	h.s.Ready()
	h.run()
	return h
}

// another returns a second server with the same locker. It is not ready yet.
func (h *testServer) another(change func(*Server)) *testServer {
	h.t.Helper()
	cfg := h.s.cfg
	cfg.Path += "2"
	s, err := Listen(cfg, h.l)
	check.Must(h.t, err)
	if change != nil {
		change(s)
	}
	other := &testServer{t: h.t, s: s, l: h.l, path: cfg.Path, log: h.log}
	other.run()
	return other
}

// run serves until the test ends.
func (h *testServer) run() {
	served := make(chan error, 1)
	go func() { served <- h.s.Serve() }()
	h.t.Cleanup(func() {
		h.s.Close()
		if err := <-served; err != nil {
			h.t.Errorf("Serve: %v", err)
		}
	})
}

// visitor is a client with its own connection.
type visitor struct {
	*client.Client
	t testing.TB
}

func (h *testServer) visit() *visitor {
	h.t.Helper()
	c, err := client.Dial(h.t.Context(), h.path, "test/1")
	check.Must(h.t, err)
	h.t.Cleanup(func() { c.Close() })
	return &visitor{c, h.t}
}

// p builds parameters from names and values in turn.
var p = wire.Fields

// ask calls a method that must succeed.
func (v *visitor) ask(method string, params ...any) any {
	v.t.Helper()
	result, err := v.Call(v.t.Context(), method, p(params...))
	if err != nil {
		v.t.Fatalf("%s %v: %v", method, params, err)
	}
	return result
}

// fails calls a method that must fail with this code and, unless it is empty, this reason.
func (v *visitor) fails(code wire.Code, reason, method string, params ...any) *wire.Error {
	v.t.Helper()
	result, err := v.Call(v.t.Context(), method, p(params...))
	e := wantError(v.t, fmt.Sprintf("%s %v", method, params), result, err, code)
	if e != nil && reason != "" && detail(e, "reason") != reason {
		v.t.Errorf("%s %v: reason %v, want %s", method, params, detail(e, "reason"), reason)
	}
	return e
}

func wantError(t testing.TB, what string, result any, err error, code wire.Code) *wire.Error {
	t.Helper()
	var e *wire.Error
	if !errors.As(err, &e) || e.Code != code {
		t.Errorf("%s: %v, %v; want %s", what, result, err, code)
		return nil
	}
	return e
}

func detail(e *wire.Error, key string) any {
	for _, d := range e.Details {
		if d.Key == key {
			return d.Value
		}
	}
	return nil
}

// show formats a result for comparison: bytes as text, and maps in the order of their keys.
func show(v any) string {
	switch v := v.(type) {
	case []byte:
		return string(v)
	case []any:
		parts := make([]string, len(v))
		for i := range v {
			parts[i] = show(v[i])
		}
		return "[" + strings.Join(parts, " ") + "]"
	}
	return fmt.Sprint(v)
}

// field returns an entry of a map.
func field(t testing.TB, result any, key string) any {
	t.Helper()
	m, ok := result.(map[string]any)
	if !ok {
		t.Fatalf("%v is no map", result)
	}
	return m[key]
}

// rawConn is a connection that can send any bytes.
type rawConn struct {
	net.Conn
	t     testing.TB
	b     []byte // read and not yet used
	reads int
}

func (h *testServer) raw() *rawConn {
	h.t.Helper()
	nc, err := net.Dial("unix", h.path)
	check.Must(h.t, err)
	h.t.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(limit))
	return &rawConn{Conn: nc, t: h.t}
}

// greeted returns a raw connection after hello.
func (h *testServer) greeted() *rawConn {
	h.t.Helper()
	r := h.raw()
	r.send(hello(1))
	r.expect(1)
	return r
}

func hello(id uint32) []byte {
	return wire.AppendRequest(nil, id, "hello", p("version", wire.Version, "client", "raw/1"))
}

func (r *rawConn) send(parts ...[]byte) {
	r.t.Helper()
	if _, err := r.Write(bytes.Join(parts, nil)); err != nil {
		r.t.Fatal(err)
	}
}

// frame reads one frame. io.EOF means that the daemon closed the connection.
func (r *rawConn) frame() ([]byte, error) {
	for {
		frame, rest, err := wire.NextFrame(r.b, 64<<20)
		if err == nil {
			r.b = rest
			return frame, nil
		}
		if !errors.Is(err, wire.ErrIncomplete) {
			return nil, err
		}
		buf := make([]byte, 64<<10)
		n, err := r.Read(buf)
		r.reads++
		if n == 0 && err != nil {
			return nil, err
		}
		r.b = append(r.b, buf[:n]...)
	}
}

// next reads one answer.
func (r *rawConn) next() (id uint32, result any, err error) {
	frame, err := r.frame()
	if err != nil {
		return 0, nil, err
	}
	return wire.DecodeResponse(frame)
}

// expect reads the answers to these requests, in this order, and returns the last result.
func (r *rawConn) expect(ids ...uint32) (result any) {
	r.t.Helper()
	for _, want := range ids {
		id, answer, err := r.next()
		if err != nil || id != want {
			r.t.Fatalf("the answer to %d is %v, %v; want that to %d", id, answer, err, want)
		}
		result = answer
	}
	return result
}

// closed fails the test unless the daemon has closed the connection.
func (r *rawConn) closed(what string) {
	r.t.Helper()
	if frame, err := r.frame(); err == nil {
		r.t.Errorf("%s: got an answer %x, want the end", what, frame)
	} else if !errors.Is(err, io.EOF) && !strings.Contains(err.Error(), "reset") {
		r.t.Errorf("%s: %v, want the end", what, err)
	}
}
