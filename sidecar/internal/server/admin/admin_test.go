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

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// fixture serves the admin endpoints from an in-memory store, with error injection.
type fixture struct {
	t           *testing.T
	executor    command.Executor
	readyErr    error
	injectedErr error
	failAfter   int // commands after this many fail; 0 disables
	calls       int
	cfg         Config
	h           http.Handler
	listener    net.Addr
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, listener: &net.UnixAddr{Net: "unix", Name: "/run/admin"}}
	f.executor = journal.NewLocal(store.New(store.Limits{}), func() int64 { return time.Now().UnixMilli() }, nil)
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "coatcheck_test_total", Help: "h"}, func() float64 { return 7 }))
	f.cfg = Config{
		Executor: f, Metrics: reg, Log: slog.New(slog.DiscardHandler), Status: f.report,
		Survey:   func(context.Context, survey.Query) []survey.Response { return nil },
		Ready:    func() error { return f.readyErr },
		Problems: func(status.Report) []Problem { return nil },
	}
	f.h = New(f.cfg)
	return f
}

// Do wraps the executor to inject errors.
func (f *fixture) Do(ctx context.Context, c command.Command) (command.Result, error) {
	f.calls++
	if f.injectedErr != nil {
		return command.Result{}, f.injectedErr
	}
	if f.failAfter > 0 && f.calls > f.failAfter {
		return command.Result{}, command.ErrOutcomeUnknown
	}
	return f.executor.Do(ctx, c)
}

func (f *fixture) execute(c command.Command) {
	f.t.Helper()
	c.Head().Keyspace = command.Keyspace{Tenant: "default", Bucket: "b"}
	if _, err := f.executor.Do(f.t.Context(), c); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) request(method, path string) (int, string) {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, path, nil)
	r.Host = "127.0.0.1:8132"
	f.serve(w, r)
	return w.Code, w.Body.String()
}

// serve handles a request as if it had arrived at f.listener.
func (f *fixture) serve(w http.ResponseWriter, r *http.Request) {
	f.h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, f.listener)))
}

// getRows fetches and decodes a listing.
func (f *fixture) getRows(path string) []map[string]any {
	f.t.Helper()
	code, body := f.request("GET", path)
	var rows []map[string]any
	if err := json.Unmarshal([]byte(body), &rows); code != 200 || err != nil || rows == nil {
		f.t.Fatalf("%s: %d, %v, %s", path, code, err, body)
	}
	return rows
}

func TestEndpoints(t *testing.T) {
	f := newFixture(t)
	standalone := f.h
	f.cfg.Status = func(ctx context.Context, q status.Query) status.Report {
		report := f.report(ctx, q)
		report.Cluster = &status.Cluster{ID: "shop", MembersError: report.Error}
		if report.Error == "" {
			report.Cluster.Membership = new(status.Membership)
		}
		return report
	}
	inCluster := New(f.cfg)
	f.h = standalone
	check := func(want map[string]string) {
		t.Helper()
		for request, wantPrefix := range want {
			method, path, _ := strings.Cut(request, " ")
			if code, body := f.request(method, path); !strings.HasPrefix(fmt.Sprint(code, " ", body), wantPrefix) {
				t.Errorf("%s: %d %s, want %s", request, code, body, wantPrefix)
			}
		}
	}
	check(map[string]string{
		"GET /healthz": "200 ok\n", "GET /readyz": "200 ready\n", "GET /metrics": "200 # HELP coatcheck_test_total", "GET /v1/status": `200 {"version":"test",`,
		"GET /v1/members": "404 clustering is disabled", "GET /status": "404", "POST /": "405", "GET /v1/locks/x": "404", "POST /v1/locks": "405", "DELETE /v1/sessions": "405",
	})
	f.h = inCluster
	check(map[string]string{"GET /v1/members": `200 {"id":"shop",`})
	f.readyErr, f.injectedErr = errors.New("the daemon is shutting down"), command.ErrOutcomeUnknown
	unknown := "503 " + command.ErrOutcomeUnknown.Error()
	check(map[string]string{ // errors must not be reported as empty listings
		"GET /healthz": "200", "GET /readyz": "503 the daemon is shutting down",
		"GET /v1/status": `200 {"version":"test","uptime_ms":0,"connections":0,"waiters":0,"error":"` + command.ErrOutcomeUnknown.Error(),
		"GET /v1/locks":  unknown, "GET /v1/sessions": unknown, "GET /v1/members": unknown,
	})
}

func TestList_LocksAndSessions(t *testing.T) {
	f := newFixture(t)
	if len(f.getRows("/v1/locks")) != 0 || len(f.getRows("/v1/sessions")) != 0 {
		t.Error("listings of an empty store are not empty")
	}
	holderInfo := &command.ClientInfo{PID: 42, SAPI: "fpm-fcgi", Route: "/srv/a.php"}
	f.execute(&command.SessionCommit{Header: command.Header{Key: []byte("abcdefSECRET")}, Value: []byte("12345"), TTLMillis: 60_000})
	f.execute(&command.SessionOpen{
		Header: command.Header{Key: []byte("abcdefSECRET")},
		Claim:  command.Claim{Token: []byte("012345SECRET"), Lease: 30 * time.Second, Bound: true, Client: holderInfo},
	})
	f.execute(&command.LockAcquire{
		Header: command.Header{Key: []byte("nightly")},
		Claim:  command.Claim{Token: []byte("012345SECRET"), Client: holderInfo},
		Shared: true,
	})
	byKind := map[any]map[string]any{}
	for _, row := range f.getRows("/v1/locks") {
		byKind[row["kind"]] = row
	}
	s, l := byKind["session"], byKind["lock"]
	if s == nil || l == nil {
		t.Fatalf("the locks are %v", byKind)
	}
	if s["name"] != string(command.HandleOf("abcdefSECRET")) || s["tenant"] != "default" || s["bucket"] != "b" || s["shared"] != false {
		t.Errorf("the session's lock: %v", s)
	}
	if l["name"] != "nightly" || l["shared"] != true {
		t.Errorf("the named lock: %v", l)
	}
	holder := s["holders"].([]any)[0].(map[string]any)
	if holder["token"] != nil || holder["pid"] != 42.0 || holder["sapi"] != "fpm-fcgi" || holder["route"] != "/srv/a.php" || holder["bound"] != true || holder["fencing_token"].(float64) <= 0 {
		t.Errorf("the holder: %v", holder)
	}
	if left, ok := holder["lease_left_ms"].(float64); !ok || left <= 0 || left > 30_000 {
		t.Errorf("lease_left_ms = %v, want 1 to 30000", holder["lease_left_ms"])
	}
	if _, has := l["holders"].([]any)[0].(map[string]any)["lease_left_ms"]; has {
		t.Error("lease_left_ms is set for a lock without a lease")
	}
	sessions := f.getRows("/v1/sessions")
	if len(sessions) != 1 || sessions[0]["handle"] != string(command.HandleOf("abcdefSECRET")) || sessions[0]["size"] != 5.0 || sessions[0]["locked"] != true || sessions[0]["prefix"] != "b" {
		t.Errorf("the sessions: %v", sessions)
	}
	for _, path := range []string{"/v1/locks", "/v1/sessions"} {
		if _, body := f.request("GET", path); strings.Contains(body, "SECRET") {
			t.Errorf("%s leaks a credential: %s", path, body)
		}
	}
}

func TestLoopback_ShowsNoLabelsAndNoReleaseButton(t *testing.T) {
	f := newFixture(t)
	f.execute(&command.SessionCommit{Header: command.Header{Key: []byte("id")}, Value: []byte("x"), Label: []byte("alice"), TTLMillis: 60_000})
	f.execute(&command.LockAcquire{Header: command.Header{Key: []byte("nightly")}, Claim: command.Claim{Token: []byte("t")}})
	for _, listener := range []net.Addr{f.listener, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8132}} {
		f.listener = listener
		for path, text := range map[string]string{"/v1/sessions": "alice", "/": "/release?"} {
			code, body := f.request("GET", path)
			if want := listener.Network() == "unix"; code != http.StatusOK || strings.Contains(body, text) != want {
				t.Errorf("%s over %s: status %d, contains %q = %t", path, listener.Network(), code, text, !want)
			}
		}
	}
}

func TestList_Limit(t *testing.T) {
	f := newFixture(t)
	for i := range 1200 {
		f.execute(&command.LockAcquire{
			Header: command.Header{Key: fmt.Appendf(nil, "l%d", i)},
			Claim:  command.Claim{Token: []byte("t")},
		})
	}
	for query, want := range map[string]int{"": 1000, "?limit=5": 5, "?limit=100000": 1200, "?limit=-1": 1000, "?limit=x": 1000, "?limit=0": 1000} {
		if n := len(f.getRows("/v1/locks" + query)); n != want {
			t.Errorf("/v1/locks%s has %d rows, want %d", query, n, want)
		}
	}
}

func TestAuthenticate_PreventsDNSRebinding(t *testing.T) {
	f := newFixture(t)
	send := func(host string, addr net.Addr) int {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/locks", nil)
		r.Host = host
		f.h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, addr)))
		return w.Code
	}
	tcp := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8132}
	for _, host := range []string{"localhost", "LOCALHOST:8132", "127.0.0.1", "127.0.0.1:8132", "127.1.2.3:80", "[::1]:8132", "[::1]"} {
		if code := send(host, tcp); code != http.StatusOK {
			t.Errorf("%s: %d", host, code)
		}
	}
	for _, host := range []string{"", "evil.example", "evil.example:8132", "localhost.evil.example", "127.0.0.1.evil.example", "10.0.0.1:8132", "[::2]:8132", "127.0.0.1:8132:1"} {
		if code := send(host, tcp); code != http.StatusMisdirectedRequest {
			t.Errorf("%s: %d", host, code)
		}
		if code := send(host, &net.UnixAddr{Net: "unix", Name: "/run/admin"}); code != http.StatusOK {
			t.Errorf("%s on a Unix socket: %d", host, code)
		}
	}
}

func TestStatusPage_ListsProblems(t *testing.T) {
	f := newFixture(t)
	f.cfg.Problems = func(status.Report) []Problem {
		return []Problem{{IsFailure: true, Message: "the disk is full", Fix: "Run `df`."}, {Message: "a server is down"}}
	}
	f.h = New(f.cfg)
	_, page := f.request("GET", "/")
	for _, want := range []string{"Failure: the disk is full.</strong> Run <code>df</code>.", "Warning: a server is down."} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q: %s", want, page)
		}
	}
}

func TestConcurrencyLimit_PerEndpoint(t *testing.T) {
	f := newFixture(t)
	unblock, entered := make(chan struct{}), make(chan struct{})
	f.h = New(Config{Metrics: prometheus.NewRegistry(), Status: func(context.Context, status.Query) status.Report {
		entered <- struct{}{}
		<-unblock
		return status.Report{}
	}})
	var wg sync.WaitGroup
	for range maxConcurrentRequests {
		wg.Go(func() {
			if code, body := f.request("GET", "/v1/status"); code != 200 {
				t.Errorf("status: %d %s", code, body)
			}
		})
		<-entered
	}
	if code, body := f.request("GET", "/v1/status"); code != 503 || !strings.Contains(body, "try again") {
		t.Errorf("request over the limit: got %d %s, want 503", code, body)
	}
	for _, path := range []string{"/healthz", "/metrics"} {
		if code, _ := f.request("GET", path); code != 200 {
			t.Errorf("%s: %d", path, code)
		}
	}
	close(unblock)
	wg.Wait()
}

func TestList_AbortsConnectionOnError(t *testing.T) {
	f := newFixture(t)
	for i := range 1000 {
		f.execute(&command.LockAcquire{
			Header: command.Header{Key: fmt.Appendf(nil, "l%d", i)},
			Claim:  command.Claim{Token: []byte("t")},
		})
	}
	f.failAfter = 200
	s := httptest.NewServer(f.h)
	defer s.Close()
	r, err := http.Get(s.URL + "/v1/locks")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if body, err := io.ReadAll(r.Body); err == nil {
		t.Errorf("read a truncated listing (%d bytes) without an error", len(body))
	}
}
