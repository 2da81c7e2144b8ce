package admin

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// The demo is served and mounted on its own, so it has copies of the files that it shares.
//go:generate cp web/theme.css web/icon.svg ../../../../tools/demo/public

//go:embed web
var web embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"count":    display.FormatCount,
	"size":     display.FormatSize,
	"duration": display.FormatMillis,
	"rate":     display.FormatRate,
	"join":     strings.Join,
	"prose":    renderProse,
	"cells":    workerCells,
	"grant":    grantQuery,
	"chart":    renderChart,
	"bar":      renderBar,
}).ParseFS(web, "web/status.html"))

// Problem is something that needs an operator's attention.
type Problem struct {
	IsFailure bool // otherwise, it is a warning
	Message   string
	Fix       string // has commands between backticks
}

// statusPage is the data for the status template.
type statusPage struct {
	status.Report
	Problems   []Problem
	Notice     string
	CanRelease bool
}

// MultiTenant reports whether tenant names should be shown.
func (p *statusPage) MultiTenant() bool { return len(p.Tenants) > 1 }

// Last returns the newest sample, or nil.
func (p *statusPage) Last() *status.Sample {
	history := p.Details.History
	if len(history) == 0 {
		return nil
	}
	return &history[len(history)-1]
}

// MoreLocks returns how many held locks are not listed.
func (p *statusPage) MoreLocks() int { return max(0, p.Locks-len(p.Details.Locks)) }

// workerCells returns the busy state of each cell in the worker grid.
func workerCells(p *status.Workers) []bool {
	const maxCells = 200
	cells := make([]bool, min(p.Total(), maxCells))
	for i := range min(p.Busy, len(cells)) {
		cells[i] = true
	}
	return cells
}

// grantQuery returns the query string that identifies a grant to /release.
func grantQuery(l status.Lock) template.URL {
	q := url.Values{
		"kind": {l.Kind}, "tenant": {l.Tenant}, "bucket": {l.Bucket}, "name": {l.Name},
		"fencing_token": {strconv.FormatUint(l.FencingToken, 10)},
	}
	return template.URL(q.Encode())
}

// renderProse escapes text, and turns what it has between backticks into code.
func renderProse(text string) template.HTML {
	parts := strings.Split(template.HTMLEscapeString(text), "`")
	for i := 1; i < len(parts); i += 2 {
		parts[i] = "<code>" + parts[i] + "</code>"
	}
	return template.HTML(strings.Join(parts, ""))
}

// noticeCookie carries the outcome of a release to the next page. Unlike a query parameter, it does not
// survive a reload.
const noticeCookie = "coatcheck-notice"

// redirectWithNotice returns to the status page. format has one verb, for the name of the lock.
func redirectWithNotice(w http.ResponseWriter, r *http.Request, format string) {
	notice := fmt.Sprintf(format, locks.TruncateForLog(r.FormValue("name")))
	http.SetCookie(w, &http.Cookie{Name: noticeCookie, Value: url.QueryEscape(notice), MaxAge: 60, HttpOnly: true, SameSite: http.SameSiteStrictMode})
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

// consumeNotice leaves the notice alone if the request is another tab's refresh.
func consumeNotice(w http.ResponseWriter, r *http.Request) string {
	cookie, err := r.Cookie(noticeCookie)
	if err != nil || r.URL.Query().Has("refresh") {
		return ""
	}
	http.SetCookie(w, &http.Cookie{Name: noticeCookie, MaxAge: -1})
	notice, _ := url.QueryUnescape(cookie.Value) // empty if it is malformed
	return notice
}

const (
	noticeReleased = "Released the lock %s."
	noticeNotHeld  = "The lock %s had already been released."
)

func (s *server) handleStatusPage(w http.ResponseWriter, r *http.Request) {
	report := s.cfg.Status(r.Context(), status.Query{Members: true, Details: true, Contention: true})
	s.render(w, "status", &statusPage{
		Report: report, Problems: s.cfg.Problems(report), Notice: consumeNotice(w, r), CanRelease: s.isOperator(r),
	})
}

// render executes a template. The content security policy blocks third-party resources and framing.
func (s *server) render(w http.ResponseWriter, name string, data any) {
	var b bytes.Buffer
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		s.cfg.Log.Error("failed to render admin page", "page", name, "error", err)
		http.Error(w, "failed to render the page; see the daemon's log", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "same-origin") // no-referrer would send "Origin: null" with the form
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; "+
		"img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	w.Write(b.Bytes())
}

// serveAsset returns a handler for an embedded file.
func serveAsset(name, contentType string) http.HandlerFunc {
	content, err := web.ReadFile("web/" + name)
	if err != nil {
		panic("admin: " + err.Error()) // assets are embedded at build time
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.Header().Set("Cache-Control", "no-cache")
		w.Write(content)
	}
}

// findGrant returns the grant with the request's fencing token, and the store's current time. It
// returns nil if that grant is no longer held.
func (s *server) findGrant(ctx context.Context, r *http.Request) (*command.LockInfo, int64, error) {
	fencingToken, _ := strconv.ParseUint(r.FormValue("fencing_token"), 10, 64)
	wanted := command.LockInfo{
		Keyspace: command.Keyspace{Tenant: r.FormValue("tenant"), Bucket: r.FormValue("bucket")},
		Name:     r.FormValue("name"),
		Session:  r.FormValue("kind") == "session",
	}
	if wanted.Keyspace.Tenant == "" || wanted.Name == "" || fencingToken == 0 {
		return nil, 0, nil
	}
	cmd := wanted.Lookup()
	held, err := s.cfg.Executor.Do(ctx, cmd)
	for _, l := range cmd.Response.Locks {
		for i := range l.Holders {
			if l.Holders[i].FencingToken == fencingToken && l.Keyspace == wanted.Keyspace {
				l.Holders = l.Holders[i : i+1]
				return &l, held.Now, nil
			}
		}
	}
	return nil, 0, err
}

// confirmRelease serves the confirmation form.
func (s *server) confirmRelease(w http.ResponseWriter, r *http.Request) {
	l, now, err := s.findGrant(r.Context(), r)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case l == nil:
		redirectWithNotice(w, r, noticeNotHeld)
	default:
		waiters := survey.MergeWaiters(s.cfg.Survey(r.Context(), survey.Query{Queues: 1}))
		s.render(w, "release", struct{ Lock status.Lock }{waiters.Describe(*l, now)})
	}
}

// handleRelease revokes only the grant that the operator confirmed, never a later one.
func (s *server) handleRelease(w http.ResponseWriter, r *http.Request) {
	l, _, err := s.findGrant(r.Context(), r)
	grant := r.PostForm.Encode()
	if err == nil && l != nil {
		s.lastRevoked.Store(grant) // first, because the request of a second click may overlap with this one
		err = s.revokeGrant(r, l)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	notice := noticeNotHeld
	if l != nil || s.lastRevoked.Load() == grant {
		notice = noticeReleased
	}
	redirectWithNotice(w, r, notice)
}

// revokeGrant releases the first grant of l, identified by its fencing token.
func (s *server) revokeGrant(r *http.Request, l *command.LockInfo) error {
	logName := l.Name
	if !l.Session {
		logName = locks.TruncateForLog(l.Name)
	}
	if _, err := s.cfg.Executor.Do(r.Context(), l.Revoke(l.Holders[0].FencingToken)); err != nil {
		return err
	}
	s.cfg.Log.Warn("lock released by force", "lock", logName, "tenant", l.Keyspace.Tenant, "from", "status page "+r.RemoteAddr)
	return nil
}
