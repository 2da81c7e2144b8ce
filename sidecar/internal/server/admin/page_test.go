package admin

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// overviewOf returns an overview with the locks of the desk's store.
func (d *desk) overview(ctx context.Context) (Overview, error) {
	cmd := store.Command{Op: store.OpListHeld, Limit: 100}
	r, err := d.arb.Do(ctx, &cmd)
	o := Overview{Host: "web1", Version: "test", LocksHeld: len(r.Locks), Tenants: []Tenant{{Name: "default"}}}
	for _, l := range r.Locks {
		o.AddLock(l, []locks.Waiter{{Who: store.Who{PID: 77, Script: "/srv/waits.php"}}}, 5, cmd.Now)
	}
	o.SortLocks()
	return o, err
}

// form posts a form as a browser on the status page does.
func (d *desk) form(path string, values url.Values, header ...string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", path, strings.NewReader(values.Encode()))
	r.Host = "127.0.0.1:8132"
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	d.h.ServeHTTP(w, r)
	return w
}

func (d *desk) lock(session bool, name, token string) {
	cmd := store.Command{
		Op: store.OpLockAcquire, Key: []byte(name), Token: []byte(token), Lease: 60_000,
		Who: &store.Who{PID: 42, SAPI: "fpm-fcgi", Script: `/srv/<script>alert(1)</script>.php`},
	}
	if session {
		cmd.Op = store.OpSessionOpen
	}
	d.do(cmd)
}

func TestTheStatusPageShowsTheHolderAndTheWaiters(t *testing.T) {
	d := newDesk(t)
	d.lock(true, "abcdefSECRET", "012345SECRET")
	code, body := d.get("GET", "/")
	for _, want := range []string{"web1", string(store.HandleOf("abcdefSECRET")), "process 42", "<strong>5</strong>", "/srv/waits.php", "process 77", "/release?"} {
		if !strings.Contains(body, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if code != http.StatusOK || strings.Contains(body, "SECRET") || strings.Contains(body, "<script>alert") {
		t.Errorf("%d: the page shows a credential, or runs a script's name: %s", code, body)
	}
}

// TestAReleaseIsAskedForAndHitsOnlyWhatWasShown: the status page leads to a question. Its answer
// releases the shown grant, and never that of a later holder.
func TestAReleaseIsAskedForAndHitsOnlyWhatWasShown(t *testing.T) {
	for _, session := range []bool{true, false} {
		d := newDesk(t)
		d.lock(session, "abcdefSECRET", "first")
		o, _ := d.overview(t.Context())
		query, err := url.ParseQuery(string(o.Locks[0].Query()))
		if err != nil {
			t.Fatal(err)
		}
		if code, body := d.get("GET", "/release?"+query.Encode()); code != http.StatusOK || !strings.Contains(body, `<form method="post"`) || !strings.Contains(body, "process 42") {
			t.Errorf("the question: %d %s", code, body)
		}
		if o, _ := d.overview(t.Context()); o.LocksHeld != 1 {
			t.Error("the question released the lock")
		}
		if w := d.form("/release", query); w.Code != http.StatusSeeOther || w.Header().Get("Location") != "/?notice=released" {
			t.Errorf("the release: %d %s", w.Code, w.Body)
		}
		if o, _ := d.overview(t.Context()); o.LocksHeld != 0 {
			t.Errorf("still held: %+v", o.Locks)
		}
		d.lock(session, "abcdefSECRET", "second")
		if w := d.form("/release", query); w.Header().Get("Location") != "/?notice=over" {
			t.Errorf("a late release: %d %v", w.Code, w.Header())
		}
		if o, _ := d.overview(t.Context()); o.LocksHeld != 1 {
			t.Error("a late release hit another holder")
		}
	}
}

func TestAnotherSiteCannotReleaseLocks(t *testing.T) {
	d := newDesk(t)
	d.lock(false, "nightly", "t")
	o, _ := d.overview(t.Context())
	query, _ := url.ParseQuery(string(o.Locks[0].Query()))
	for _, header := range [][]string{
		{"Sec-Fetch-Site", "cross-site"},
		{"Sec-Fetch-Site", "same-site"},
		{"Origin", "https://evil.example"},
		{"Origin", "null"},
	} {
		if w := d.form("/release", query, header...); w.Code != http.StatusForbidden {
			t.Errorf("%v: %d", header, w.Code)
		}
	}
	if w := d.form("/release", query, "Sec-Fetch-Site", "same-origin"); w.Code != http.StatusSeeOther {
		t.Errorf("the page itself: %d %s", w.Code, w.Body)
	}
	w := httptest.NewRecorder()
	r := httptest.NewRequest("GET", "/", nil)
	r.Host = "localhost"
	d.h.ServeHTTP(w, r)
	if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "frame-ancestors 'none'") {
		t.Errorf("other sites can show the page in a frame: %q", policy)
	}
}

func TestWhoMaySeeAndChange(t *testing.T) {
	const token = "a token of some length"
	tcp, unix := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 8132}, &net.UnixAddr{Net: "unix", Name: "/run/admin"}
	for _, c := range []struct {
		what        string
		token       string // of the daemon
		tenants     int
		at          net.Addr
		given       string // the password of the request
		see, change int
	}{
		{"loopback", "", 1, tcp, "", 200, 303},
		{"loopback, several tenants", "", 2, tcp, "", 200, 403},
		{"a Unix socket, several tenants", "", 2, unix, "", 200, 303},
		{"a Unix socket, with a token", token, 2, unix, "", 200, 303},
		{"no token", token, 1, tcp, "", 401, 401},
		{"a wrong token", token, 1, tcp, "another token of some length", 401, 401},
		{"the token", token, 2, tcp, token, 200, 303},
	} {
		d := newDesk(t)
		d.cfg.Token, d.cfg.OneTenant = c.token, c.tenants == 1
		d.h = New(d.cfg)
		ask := func(method, path string, auth func(*http.Request)) int {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
			if r.Host = "localhost"; c.token != "" {
				r.Host = "status.example"
			}
			auth(r)
			d.h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, c.at)))
			return w.Code
		}
		basic := func(r *http.Request) { r.SetBasicAuth("anybody", c.given) }
		bearer := func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+c.given) }
		for name, auth := range map[string]func(*http.Request){"basic": basic, "bearer": bearer} {
			if code := ask("GET", "/", auth); code != c.see {
				t.Errorf("%s, %s: the page answers %d, want %d", c.what, name, code, c.see)
			}
			if code := ask("POST", "/release", auth); code != c.change {
				t.Errorf("%s, %s: a release answers %d, want %d", c.what, name, code, c.change)
			}
		}
		if code := ask("GET", "/readyz", func(*http.Request) {}); code != 200 {
			t.Errorf("%s: /readyz answers %d", c.what, code)
		}
	}
}

func TestNumbersForPeople(t *testing.T) {
	for got, want := range map[string]string{
		Count(0): "0", Count(1234567): "1\u202f234\u202f567", Count(999): "999",
		Size(0): "0 B", Size(999): "999 B", Size(1536): "1.5 KiB", Size(200 << 20): "200 MiB", Size(1 << 30): "1.0 GiB",
		Span(5): "5 ms", Span(1500): "1.5 s", Span(90_000): "90 s", Span(600_000): "10 min", Span(10_800_000): "3 h", Span(864_000_000): "10 days",
		Rate(0): "0", Rate(1.25): "1.2", Rate(1234.5): "1\u202f235",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
