package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// desk serves the pages for a store. A test can make the requests to the store fail.
type desk struct {
	t       *testing.T
	arb     journal.Executor
	ready   error
	statusE error
	failsAt int // the command that fails, and those behind it; 0: none does
	asked   int // commands
	cfg     Config
	h       http.Handler
}

func newDesk(t *testing.T) *desk {
	d := &desk{t: t}
	d.arb = journal.NewLocal(store.New(store.Limits{}), func() int64 { return time.Now().UnixMilli() }, nil)
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "coatcheck_test_total", Help: "h"}, func() float64 { return 7 }))
	d.cfg = Config{
		Executor: d, Metrics: reg, Log: slog.New(slog.DiscardHandler), Overview: d.overview, OneTenant: true,
		Ready: func() error { return d.ready },
		Status: func(context.Context) (wire.Pairs, error) {
			return wire.Pairs{{Key: "version", Value: "test"}}, d.statusE
		},
	}
	d.h = New(d.cfg)
	return d
}

// Do is the pages' executor.
func (d *desk) Do(ctx context.Context, c *store.Command) (store.Result, error) {
	if d.asked++; d.statusE != nil {
		return store.Result{}, d.statusE
	}
	if d.failsAt > 0 && d.asked > d.failsAt {
		return store.Result{}, journal.ErrUnreachable
	}
	return d.arb.Do(ctx, c)
}

func (d *desk) do(c store.Command) {
	d.t.Helper()
	c.Space = store.Space{Tenant: "default", Bucket: "b"}
	if _, err := d.arb.Do(d.t.Context(), &c); err != nil {
		d.t.Fatal(err)
	}
}

func (d *desk) get(method, path string) (int, string) {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, path, nil)
	r.Host = "127.0.0.1:8132"
	d.h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// rows reads a page that is a list.
func (d *desk) rows(path string) []map[string]any {
	d.t.Helper()
	code, body := d.get("GET", path)
	var rows []map[string]any
	if err := json.Unmarshal([]byte(body), &rows); code != 200 || err != nil || rows == nil {
		d.t.Fatalf("%s: %d, %v, %s", path, code, err, body)
	}
	return rows
}

func TestWhatThePagesAnswer(t *testing.T) {
	d := newDesk(t)
	alone := d.h
	d.cfg.Members = func(context.Context) (wire.Pairs, error) {
		return wire.Pairs{{Key: "cluster", Value: "shop"}}, d.statusE
	}
	inCluster := New(d.cfg)
	d.h = alone
	check := func(want map[string]string) {
		t.Helper()
		for page, answer := range want {
			method, path, _ := strings.Cut(page, " ")
			if code, body := d.get(method, path); !strings.HasPrefix(fmt.Sprint(code, " ", body), answer) {
				t.Errorf("%s: %d %s, want %s", page, code, body, answer)
			}
		}
	}
	check(map[string]string{
		"GET /healthz": "200 ok\n", "GET /readyz": "200 ready\n", "GET /metrics": "200 # HELP coatcheck_test_total", "GET /v1/status": `200 {"version":"test"}`,
		"GET /v1/members": "404 this daemon is alone", "GET /status": "404", "POST /": "405", "GET /v1/locks/x": "404", "POST /v1/locks": "405", "DELETE /v1/sessions": "405",
	})
	d.h = inCluster
	check(map[string]string{"GET /v1/members": `200 {"cluster":"shop"}`})
	d.ready, d.statusE = errors.New("the daemon is shutting down"), journal.ErrUnreachable
	unknown := "503 " + journal.ErrUnreachable.Error()
	check(map[string]string{ // a failure is not an empty list
		"GET /healthz": "200", "GET /readyz": "503 the daemon is shutting down",
		"GET /v1/status": unknown, "GET /v1/locks": unknown, "GET /v1/sessions": unknown, "GET /v1/members": unknown,
	})
}

func TestLocksAndSessions(t *testing.T) {
	d := newDesk(t)
	if len(d.rows("/v1/locks")) != 0 || len(d.rows("/v1/sessions")) != 0 {
		t.Error("an empty store has something")
	}
	who := &store.Who{PID: 42, SAPI: "fpm-fcgi", Script: "/srv/a.php"}
	d.do(store.Command{Op: store.OpSessionCommit, Key: []byte("abcdefSECRET"), Value: []byte("12345"), TTL: 60_000})
	d.do(store.Command{Op: store.OpSessionOpen, Key: []byte("abcdefSECRET"), Token: []byte("012345SECRET"), Lease: 30_000, Bound: true, Who: who})
	d.do(store.Command{Op: store.OpLockAcquire, Key: []byte("nightly"), Token: []byte("012345SECRET"), Shared: true, Who: who})
	byKind := map[any]map[string]any{}
	for _, row := range d.rows("/v1/locks") {
		byKind[row["kind"]] = row
	}
	s, l := byKind["session"], byKind["lock"]
	if s == nil || l == nil {
		t.Fatalf("the locks are %v", byKind)
	}
	if s["name"] != string(store.HandleOf("abcdefSECRET")) || s["tenant"] != "default" || s["bucket"] != "b" || s["shared"] != false {
		t.Errorf("the session's lock: %v", s)
	}
	if l["name"] != "nightly" || l["shared"] != true {
		t.Errorf("the named lock: %v", l)
	}
	holder := s["holders"].([]any)[0].(map[string]any)
	if holder["token"] != nil || holder["pid"] != 42.0 || holder["sapi"] != "fpm-fcgi" || holder["script"] != "/srv/a.php" || holder["bound"] != true || holder["fence"].(float64) <= 0 {
		t.Errorf("the holder: %v", holder)
	}
	if left, ok := holder["lease_left_ms"].(float64); !ok || left <= 0 || left > 30_000 {
		t.Errorf("its lease ends in %v ms", holder["lease_left_ms"])
	}
	if _, has := l["holders"].([]any)[0].(map[string]any)["lease_left_ms"]; has {
		t.Error("a lock without expiry has an end")
	}
	sessions := d.rows("/v1/sessions")
	if len(sessions) != 1 || sessions[0]["handle"] != string(store.HandleOf("abcdefSECRET")) || sessions[0]["size"] != 5.0 || sessions[0]["locked"] != true || sessions[0]["prefix"] != "b" {
		t.Errorf("the sessions: %v", sessions)
	}
	for _, path := range []string{"/v1/locks", "/v1/sessions"} {
		if _, body := d.get("GET", path); strings.Contains(body, "SECRET") {
			t.Errorf("%s shows a credential in full: %s", path, body)
		}
	}
}

func TestTheLengthOfLists(t *testing.T) {
	d := newDesk(t)
	for i := range 1200 {
		d.do(store.Command{Op: store.OpLockAcquire, Key: fmt.Appendf(nil, "l%d", i), Token: []byte("t")})
	}
	for query, want := range map[string]int{"": 1000, "?limit=5": 5, "?limit=100000": 1200, "?limit=-1": 1000, "?limit=x": 1000, "?limit=0": 1000} {
		if n := len(d.rows("/v1/locks" + query)); n != want {
			t.Errorf("/v1/locks%s has %d rows, want %d", query, n, want)
		}
	}
}

// TestOnlyALoopbackHostIsServed: a request with another host name is refused, which stops DNS
// rebinding.
func TestOnlyALoopbackHostIsServed(t *testing.T) {
	d := newDesk(t)
	ask := func(host string, at net.Addr) int {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/v1/locks", nil)
		r.Host = host
		d.h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, at)))
		return w.Code
	}
	tcp := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8132}
	for _, host := range []string{"localhost", "LOCALHOST:8132", "127.0.0.1", "127.0.0.1:8132", "127.1.2.3:80", "[::1]:8132", "[::1]"} {
		if code := ask(host, tcp); code != http.StatusOK {
			t.Errorf("%s: %d", host, code)
		}
	}
	for _, host := range []string{"", "evil.example", "evil.example:8132", "localhost.evil.example", "127.0.0.1.evil.example", "10.0.0.1:8132", "[::2]:8132", "127.0.0.1:8132:1"} {
		if code := ask(host, tcp); code != http.StatusMisdirectedRequest {
			t.Errorf("%s: %d", host, code)
		}
		if code := ask(host, &net.UnixAddr{Net: "unix", Name: "/run/admin"}); code != http.StatusOK {
			t.Errorf("%s on a Unix socket: %d", host, code)
		}
	}
}

// TestFewPagesAreMadeAtOnce: a request above the limit gets status 503, and /healthz always
// answers.
func TestFewPagesAreMadeAtOnce(t *testing.T) {
	d := newDesk(t)
	goOn, inside := make(chan struct{}), make(chan struct{})
	d.h = New(Config{Metrics: prometheus.NewRegistry(), Status: func(context.Context) (wire.Pairs, error) {
		inside <- struct{}{}
		<-goOn
		return nil, nil
	}})
	var all sync.WaitGroup
	for range atOnce {
		all.Go(func() {
			if code, body := d.get("GET", "/v1/status"); code != 200 {
				t.Errorf("status: %d %s", code, body)
			}
		})
		<-inside
	}
	if code, body := d.get("GET", "/v1/status"); code != 503 || !strings.Contains(body, "try again") {
		t.Errorf("one too many is told %d %s", code, body)
	}
	for _, path := range []string{"/healthz", "/metrics"} {
		if code, _ := d.get("GET", path); code != 200 {
			t.Errorf("%s: %d", path, code)
		}
	}
	close(goOn)
	all.Wait()
}

// TestAListThatBreaksOffDoesNotLookWhole.
func TestAListThatBreaksOffDoesNotLookWhole(t *testing.T) {
	d := newDesk(t)
	for i := range 1000 {
		d.do(store.Command{Op: store.OpLockAcquire, Key: fmt.Appendf(nil, "l%d", i), Token: []byte("t")})
	}
	d.failsAt = 200
	s := httptest.NewServer(d.h)
	defer s.Close()
	r, err := http.Get(s.URL + "/v1/locks")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if body, err := io.ReadAll(r.Body); err == nil {
		t.Errorf("a part of the list is taken for the whole: %d bytes", len(body))
	}
}
