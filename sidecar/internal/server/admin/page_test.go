package admin

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// report lists the locks in the fixture's store, each with fake waiters.
func (f *fixture) report(ctx context.Context, _ status.Query) status.Report {
	report := status.Report{Version: "test", Details: &status.Details{Host: "web1"}}
	cmd := &command.ListHeldLocks{Limit: 100}
	r, err := f.Do(ctx, cmd)
	if err != nil {
		report.Error = err.Error()
		return report
	}
	report.Contents = &status.Contents{Locks: len(cmd.Response.Locks)}
	for _, l := range cmd.Response.Locks {
		lock := status.NewLock(l, r.Now)
		lock.Waiting = 5
		lock.Waiters = []status.Process{{PID: 77, Route: "/srv/waits.php"}}
		report.Details.Locks = append(report.Details.Locks, lock)
	}
	return report
}

func (f *fixture) heldLocks(ctx context.Context) []status.Lock {
	return f.report(ctx, status.Query{}).Details.Locks
}

// postForm submits a form. header holds alternating names and values.
func (f *fixture) postForm(path string, values url.Values, header ...string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, strings.NewReader(values.Encode()))
	r.Host = "127.0.0.1:8132"
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	f.serve(w, r)
	return w
}

func (f *fixture) lock(session bool, name, token string) {
	cmd := &command.LockAcquire{
		Header: command.Header{Key: []byte(name)},
		Claim: command.Claim{
			Token:  []byte(token),
			Lease:  60 * time.Second,
			Client: &command.ClientInfo{PID: 42, SAPI: "fpm-fcgi", Route: `/srv/<script>alert(1)</script>.php`},
		},
	}
	if session {
		f.execute(&command.SessionOpen{Header: cmd.Header, Claim: cmd.Claim})
		return
	}
	f.execute(cmd)
}

func TestStatusPage_ShowsHolderAndWaiters(t *testing.T) {
	f := newFixture(t)
	f.lock(true, "abcdefSECRET", "012345SECRET")
	code, body := f.request("GET", "/")
	for _, want := range []string{"web1", string(command.HandleOf("abcdefSECRET")), "PID 42", "<strong>5</strong>", "/srv/waits.php", "PID 77", "/release?"} {
		if !strings.Contains(body, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if code != http.StatusOK || strings.Contains(body, "SECRET") || strings.Contains(body, "<script>alert") {
		t.Errorf("status %d; want 200 with no credentials or unescaped HTML: %s", code, body)
	}
}

func TestStatusPage_ExplainsIncompleteClusters(t *testing.T) {
	servers := []status.Server{{Name: "a"}}
	for want, m := range map[string]*status.Membership{
		"no server responds":         nil,
		"not bootstrapped":           {Servers: servers},
		"no contact yet":             {UUID: "u", Servers: servers},
		"last contact: 0 ms":         {UUID: "u", Servers: []status.Server{{Name: "a", LastContactMS: new(int64)}}},
		"Zone east holds the quorum": {UUID: "u", Servers: servers, CriticalZone: "east"},
	} {
		f := newFixture(t)
		f.cfg.Status = func(ctx context.Context, q status.Query) status.Report {
			report := f.report(ctx, q)
			report.Cluster = &status.Cluster{Membership: m}
			return report
		}
		f.h = New(f.cfg)
		if code, body := f.request("GET", "/"); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("status %d; want 200 with %q: %s", code, want, body)
		}
	}
}

func TestStatusPage_ShowsContentionWithoutWaits(t *testing.T) {
	f := newFixture(t)
	f.cfg.Status = func(ctx context.Context, q status.Query) status.Report {
		report := f.report(ctx, q)
		report.Contention = &status.Contention{Routes: []status.BlockingRoute{{
			Route: "export", Kind: "session", Waits: 7, FailedWaits: 7, Holds: 2, HeldMS: 4800,
			Waiters: []status.BlockedRoute{{Route: "poll", Waits: 4}, {Route: "cart", Waits: 3}},
		}}}
		return report
	}
	f.h = New(f.cfg)
	_, body := f.request("GET", "/")
	_, panel, _ := strings.Cut(body, `id="contention"`)
	panel, _, _ = strings.Cut(panel, "</section>")
	for text, want := range map[string]bool{"7 failed": true, "4 failed": true, "2.4 s": true, "2 holds": true, "0 ms": false, "at once": false} {
		if strings.Contains(panel, text) != want {
			t.Errorf("the panel contains %q = %t, want %t: %s", text, !want, want, panel)
		}
	}
}

func TestStatusPage_ShowsPoolOrItsError(t *testing.T) {
	for want, pool := range map[string]*status.Pool{
		"2 of 5 workers are busy": {Workers: &status.Workers{Name: "www", Busy: 2, Idle: 3}},
		"connection refused":      {Error: "connection refused"},
		"is not monitored":        nil,
	} {
		f := newFixture(t)
		f.cfg.Status = func(ctx context.Context, q status.Query) status.Report {
			report := f.report(ctx, q)
			report.Pool = pool
			return report
		}
		f.h = New(f.cfg)
		if code, body := f.request("GET", "/"); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("status %d; want 200 with %q: %s", code, want, body)
		}
	}
}

func TestTheme_MatchesDemo(t *testing.T) {
	for _, name := range []string{"theme.css", "icon.svg"} {
		copied, err := os.ReadFile("../../../../tools/demo/public/" + name)
		if _, served := newFixture(t).request("GET", "/"+name); err != nil || served != string(copied) {
			t.Errorf("the demo's %s is out of date (read error: %v): run go generate ./sidecar/internal/server/admin", name, err)
		}
	}
}

func TestRelease_RevokesOnlyConfirmedGrant(t *testing.T) {
	for _, session := range []bool{true, false} {
		f := newFixture(t)
		f.lock(session, "abcdefSECRET", "first")
		query, err := url.ParseQuery(string(grantQuery(f.heldLocks(t.Context())[0])))
		if err != nil {
			t.Fatal(err)
		}
		if code, body := f.request("GET", "/release?"+query.Encode()); code != http.StatusOK || !strings.Contains(body, `<form method="post"`) || !strings.Contains(body, "PID 42") {
			t.Errorf("confirmation page: %d %s", code, body)
		}
		if held := f.heldLocks(t.Context()); len(held) != 1 {
			t.Error("GET /release released the lock")
		}
		if w := f.postForm("/release", query); w.Code != http.StatusSeeOther || !strings.Contains(w.Header().Get("Set-Cookie"), "Released+the+lock") {
			t.Errorf("the release: %d %s", w.Code, w.Body)
		}
		if held := f.heldLocks(t.Context()); len(held) != 0 {
			t.Errorf("still held: %+v", held)
		}
		f.lock(session, "abcdefSECRET", "second")
		if w := f.postForm("/release", query); !strings.Contains(w.Header().Get("Set-Cookie"), "Released+the+lock") {
			t.Errorf("second click: %d %v", w.Code, w.Header())
		}
		query.Set("fencing_token", "1")
		if w := f.postForm("/release", query); !strings.Contains(w.Header().Get("Set-Cookie"), "already") {
			t.Errorf("stale release: %d %v", w.Code, w.Header())
		}
		if held := f.heldLocks(t.Context()); len(held) != 1 {
			t.Error("stale release revoked the next holder's grant")
		}
	}
}

func TestRelease_RejectsCrossOriginRequests(t *testing.T) {
	f := newFixture(t)
	f.lock(false, "nightly", "t")
	query, _ := url.ParseQuery(string(grantQuery(f.heldLocks(t.Context())[0])))
	for _, header := range [][]string{
		{"Sec-Fetch-Site", "cross-site"},
		{"Sec-Fetch-Site", "same-site"},
		{"Origin", "https://evil.example"},
		{"Origin", "null"},
	} {
		if w := f.postForm("/release", query, header...); w.Code != http.StatusForbidden {
			t.Errorf("%v: %d", header, w.Code)
		}
	}
	if w := f.postForm("/release", query, "Sec-Fetch-Site", "same-origin"); w.Code != http.StatusSeeOther {
		t.Errorf("same-origin request: %d %s", w.Code, w.Body)
	}
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.Host = "localhost"
	f.h.ServeHTTP(w, r)
	if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "frame-ancestors 'none'") {
		t.Errorf("policy allows framing: %q", policy)
	}
}

func TestAccessControl(t *testing.T) {
	const token = "a token of some length"
	tcp, unix := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 8132}, &net.UnixAddr{Net: "unix", Name: "/run/admin"}
	for _, c := range []struct {
		name                string
		token               string // configured on the server
		addr                net.Addr
		password            string // sent by the client
		wantRead, wantWrite int
		wantProfile         int
	}{
		{"loopback", "", tcp, "", 200, 403, 403},
		{"a Unix socket", "", unix, "", 200, 303, 200},
		{"a Unix socket, with a token", token, unix, "", 200, 303, 200},
		{"no token", token, tcp, "", 401, 401, 401},
		{"a wrong token", token, tcp, "another token of some length", 401, 401, 401},
		{"valid token", token, tcp, token, 200, 303, 200},
	} {
		f := newFixture(t)
		f.cfg.Token = c.token
		f.cfg.SafeToStop = func() error { return nil }
		f.h = New(f.cfg)
		send := func(method, path string, auth func(*http.Request)) int {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
			r.Host = "localhost"
			if c.token != "" {
				r.Host = "status.example"
			}
			auth(r)
			f.h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, c.addr)))
			return w.Code
		}
		basic := func(r *http.Request) { r.SetBasicAuth("anybody", c.password) }
		bearer := func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+c.password) }
		for name, auth := range map[string]func(*http.Request){"basic": basic, "bearer": bearer} {
			if code := send("GET", "/", auth); code != c.wantRead {
				t.Errorf("%s, %s: GET / returned %d, want %d", c.name, name, code, c.wantRead)
			}
			paths := []string{"/debug/pprof/", "/debug/pprof/goroutine"}
			if c.wantProfile != http.StatusOK {
				paths = append(paths, "/debug/pprof/profile?seconds=1")
			}
			for _, path := range paths {
				if code := send("GET", path, auth); code != c.wantProfile {
					t.Errorf("%s, %s: GET %s returned %d, want %d", c.name, name, path, code, c.wantProfile)
				}
			}
			if code := send("POST", "/release", auth); code != c.wantWrite {
				t.Errorf("%s, %s: POST /release returned %d, want %d", c.name, name, code, c.wantWrite)
			}
		}
		for _, path := range []string{"/healthz", "/readyz", "/safe-to-stop"} {
			if code := send("GET", path, func(*http.Request) {}); code != 200 {
				t.Errorf("%s: %s returned %d", c.name, path, code)
			}
		}
	}
}
