package admin

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"net/http"
	"net/url"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

//go:embed web
var web embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"count": Count, "size": Size, "span": Span, "rate": Rate,
	"curve": curve,
	"bar":   func(part, whole int64) template.HTML { return bar(float64(part) / float64(max(1, whole))) },
}).ParseFS(web, "web/status.html"))

// page is what the template of the status page gets.
type page struct {
	Overview
	Notice    string
	MayChange bool
}

// ManyTenants reports whether the page must name tenants.
func (p *page) ManyTenants() bool { return len(p.Tenants) > 1 }

// Last returns the newest sample, or nil.
func (p *page) Last() *Sample {
	if len(p.History) == 0 {
		return nil
	}
	return &p.History[len(p.History)-1]
}

// MoreLocks returns how many held locks are not listed.
func (p *page) MoreLocks() int { return max(0, p.LocksHeld-len(p.Locks)) }

// Cells returns a value for each worker: whether it is busy.
func (p *Pool) Cells() []bool {
	const most = 200
	cells := make([]bool, min(p.All, most))
	for i := range min(p.Busy, len(cells)) {
		cells[i] = true
	}
	return cells
}

// Query identifies the lock in the address of its release.
func (l Lock) Query() template.URL {
	q := url.Values{
		"kind": {l.Kind}, "tenant": {l.Tenant}, "bucket": {l.Bucket}, "name": {l.Name},
		"fence": {strconv.FormatUint(l.Fence, 10)},
	}
	return template.URL(q.Encode())
}

// notices are the messages that a release leaves on the status page.
var notices = map[string]string{
	"released": "The lock is released.",
	"over":     "The lock was already free.",
}

// root serves the status page.
func (p *pages) root(w http.ResponseWriter, r *http.Request) {
	o, err := p.cfg.Overview(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	p.render(w, "status", &page{Overview: o, Notice: notices[r.FormValue("notice")], MayChange: p.mayChange(r)})
}

// render writes an HTML page. The policy lets the page load its own files only, and no other site
// can show it in a frame.
func (p *pages) render(w http.ResponseWriter, name string, data any) {
	var b bytes.Buffer
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		p.cfg.Log.Error("could not make a status page", "page", name, "error", err)
		http.Error(w, "the page cannot be shown; the log of the daemon has the reason", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "same-origin") // no-referrer would hide the origin of a release
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; "+
		"img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	w.Write(b.Bytes())
}

// file serves a file of the page.
func file(name, contentType string) http.HandlerFunc {
	content, err := web.ReadFile("web/" + name)
	if err != nil {
		panic("admin: " + err.Error()) // it is embedded
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.Header().Set("Cache-Control", "no-cache")
		w.Write(content)
	}
}

// held finds the lock that a request names, by its fence. It returns nil if that grant is over.
func (p *pages) held(ctx context.Context, r *http.Request) (*store.LockInfo, int64, error) {
	fence, _ := strconv.ParseUint(r.FormValue("fence"), 10, 64)
	wanted := store.LockInfo{
		Space:   store.Space{Tenant: r.FormValue("tenant"), Bucket: r.FormValue("bucket")},
		Name:    r.FormValue("name"),
		Session: r.FormValue("kind") == "session",
	}
	if wanted.Space.Tenant == "" || wanted.Name == "" || fence == 0 {
		return nil, 0, nil
	}
	cmd := wanted.Lookup()
	held, err := p.cfg.Executor.Do(ctx, &cmd)
	for _, l := range held.Locks {
		for i := range l.Holds {
			if l.Holds[i].Fence == fence && l.Space == wanted.Space {
				l.Holds = l.Holds[i : i+1]
				return &l, held.Now, nil
			}
		}
	}
	return nil, 0, err
}

// askRelease serves the page that asks whether to release a lock.
func (p *pages) askRelease(w http.ResponseWriter, r *http.Request) {
	l, now, err := p.held(r.Context(), r)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case l == nil:
		http.Redirect(w, r, "/?notice=over", http.StatusSeeOther)
	default:
		var o Overview
		o.AddLock(*l, nil, 0, now)
		p.render(w, "release", struct{ Lock Lock }{o.Locks[0]})
	}
}

// release releases exactly the grant that the page showed. If another client has the lock now, it
// keeps it.
func (p *pages) release(w http.ResponseWriter, r *http.Request) {
	l, _, err := p.held(r.Context(), r)
	if err == nil && l != nil {
		err = p.revokeGrant(r, l)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	notice := "over"
	if l != nil {
		notice = "released"
	}
	http.Redirect(w, r, "/?notice="+notice, http.StatusSeeOther)
}

// revokeGrant releases the first grant of l, identified by its fencing token.
func (p *pages) revokeGrant(r *http.Request, l *store.LockInfo) error {
	cmd := store.Command{Space: l.Space, Fence: l.Holds[0].Fence}
	logName := l.Name
	if l.Session {
		cmd.Op = store.OpUnlockSession
		cmd.Handle = store.Handle(l.Name)
		cmd.OneBucket = true
	} else {
		cmd.Op = store.OpLockForce
		cmd.Key = []byte(l.Name)
		logName = locks.Short(l.Name)
	}
	if _, err := p.cfg.Executor.Do(r.Context(), &cmd); err != nil {
		return err
	}
	p.cfg.Log.Warn("lock released by force", "lock", logName, "tenant", l.Space.Tenant, "from", "status page "+r.RemoteAddr)
	return nil
}
