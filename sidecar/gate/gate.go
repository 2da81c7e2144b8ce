// Package gate lets requests wait for their session outside of PHP. A web server asks it before it
// hands a request to PHP: nginx by auth_request, Caddy by forward_auth, Traefik by ForwardAuth. The
// answer "204 No Content" lets the request in: at once if the session is free, else when the
// request's turn comes. So the waiting requests of one visitor do not fill the php-fpm pool.
//
// # Model
//
// The requests of one session form a queue, in the order in which they came. The first request is
// let in when the session's lock is free and no PHP process waits for it. The next one then waits
// until that request has opened the session and released the lock. A request that opens no session
// within a second no longer blocks the others.
//
// The gate holds back only requests for paths that usually lock the session. It learns these paths
// from PHP (see [Gate.Opened]), unless the web server names them.
//
// # Guarantees
//
//   - The gate grants no lock and refuses no request, so no update depends on it.
//   - It lets a request in at once if too many wait, if it can't ask for the lock, or if it stops.
//   - When a visitor leaves, the request leaves the queue.
//
// # Does not guarantee
//
//   - An order between requests that wait at the gates of different hosts.
package gate

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/locks"
	"github.com/coatcheck/coatcheck/sidecar/netserver"
	"github.com/coatcheck/coatcheck/sidecar/store"
	"github.com/coatcheck/coatcheck/sidecar/wire"
)

// waitLimit is the longest wait. Traefik gives up after 30 s, and the visitor gets an error.
const waitLimit = 25 * time.Second

// Site says how to find the session of a request. The web server gives it in the query of the
// gate's URL.
type Site struct {
	Tenant string   // empty: "default"
	Prefix string   // of the session, as in session.save_path
	Cookie string   // the value of session.name; empty: PHPSESSID
	Paths  []string // beginnings of the paths that lock the session; empty: the gate learns them
}

func siteOf(query url.Values) Site {
	return Site{
		Tenant: query.Get("tenant"), Prefix: query.Get("prefix"), Cookie: query.Get("cookie"), Paths: query["path"],
	}
}

// Gate is an [http.Handler] for web servers. It is safe for concurrent use.
type Gate struct {
	locker  *locks.Locker
	log     *slog.Logger
	metrics *Metrics
	queues  queues
	paths   paths

	stopping context.Context
	stop     context.CancelFunc
}

// New returns a Gate for the locks of l.
func New(l *locks.Locker, log *slog.Logger, m *Metrics) *Gate {
	g := &Gate{locker: l, log: netserver.LimitLog(log), metrics: m, queues: queues{of: make(map[session]*queue)}}
	g.queues.unused = func(s session, path string) { g.paths.note(s.space, path, false) }
	g.stopping, g.stop = context.WithCancel(context.Background())
	return g
}

// Stop lets all waiting requests in.
func (g *Gate) Stop() { g.stop() }

// ServeHTTP answers a web server. The header X-Forwarded-Uri has the URI that the visitor asked
// for.
//
// The path /ask never waits. If the request would have to wait, the answer is 503, and the web
// server asks again without this path. So it can use a short time-out for the first question, and a
// daemon that hangs does not delay every page.
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength != 0 {
		// nginx can announce the body of the visitor's request and not send it. With this header,
		// the server does not wait for the body.
		w.Header().Set("Connection", "close")
	}
	if g.await(r, siteOf(r.URL.Query()), r.Header.Get("X-Forwarded-Uri"), r.URL.Path != "/ask") {
		w.WriteHeader(http.StatusNoContent)
	} else {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// Await returns when the request for uri may be handed to PHP, or when r's context ends. r has the
// cookies.
func (g *Gate) Await(r *http.Request, site Site, uri string) { g.await(r, site, uri, true) }

// await is like Await. If wait is false, it returns false instead of waiting.
func (g *Gate) await(r *http.Request, site Site, uri string, wait bool) bool {
	began, end, path := time.Now(), passed, pathOf(uri)
	if s, ok := site.session(r); ok && g.holdsBack(&site, s.space, path) {
		if end = g.queue(r.Context(), s, path, wait); end == busy {
			return false
		}
		g.metrics.wait.Observe(time.Since(began).Seconds())
	}
	g.metrics.requests[end].Inc()
	return true
}

func (site *Site) session(r *http.Request) (session, bool) {
	name, tenant := site.Cookie, site.Tenant
	if name == "" {
		name = "PHPSESSID"
	}
	if tenant == "" {
		tenant = "default"
	}
	cookie, err := r.Cookie(name)
	if err != nil {
		return session{}, false
	}
	id, err := url.QueryUnescape(cookie.Value) // PHP writes a comma as %2C
	return session{store.Space{Tenant: tenant, Bucket: site.Prefix}, id}, err == nil && wire.IsSessionID([]byte(id))
}

// holdsBack reports whether requests for a path wait for their session.
func (g *Gate) holdsBack(site *Site, space store.Space, path string) bool {
	for _, beginning := range site.Paths {
		if strings.HasPrefix(path, beginning) {
			return true
		}
	}
	return len(site.Paths) == 0 && g.paths.lock(space, path)
}

var errBusy = errors.New("the session is busy")

func (g *Gate) queue(visitor context.Context, s session, path string, wait bool) outcome {
	w := g.queues.join(s)
	if w == nil {
		return full
	}
	ctx, cancel := context.WithTimeout(visitor, waitLimit)
	defer cancel()
	defer context.AfterFunc(g.stopping, cancel)()
	turn := g.awaitTurn
	if !wait {
		turn = g.askTurn
	}
	err := turn(ctx, w)
	if err == nil {
		g.queues.letIn(w, path)
		return letIn
	}
	g.queues.leave(w)
	switch {
	case err == errBusy:
		return busy
	case visitor.Err() != nil:
		return left
	case errors.Is(err, context.DeadlineExceeded):
		return late
	case g.stopping.Err() == nil && !errors.Is(err, locks.ErrStopping):
		g.log.Warn("the gate lets requests pass, because it can't ask for their locks", "lock", store.HandleOf(s.id),
			"tenant", s.space.Tenant, "error", err)
	}
	return failed
}

// awaitTurn waits until the request is the first of its queue and its session is free.
func (g *Gate) awaitTurn(ctx context.Context, w *waiter) error {
	select {
	case <-w.first:
		return g.locker.AwaitFree(ctx, w.session.space, w.session.id, g.queues.taken(w))
	case <-ctx.Done():
		return ctx.Err()
	}
}

// askTurn returns errBusy if awaitTurn would wait.
func (g *Gate) askTurn(ctx context.Context, w *waiter) error {
	if !isClosed(w.first) || !isClosed(g.queues.taken(w)) {
		return errBusy
	}
	free, err := g.locker.IsFree(ctx, w.session.space, w.session.id)
	if err == nil && !free {
		err = errBusy
	}
	return err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return c == nil
	}
}

// Opened tells the gate that PHP has opened a session, and whether the request wanted the lock. uri
// is the one that the visitor asked for; empty: unknown.
func (g *Gate) Opened(space store.Space, id, uri []byte, locks bool) {
	if len(uri) > 0 {
		g.paths.note(space, pathOf(string(uri)), locks)
	}
	g.queues.opened(space, id)
}

// Waiters returns the number of requests that wait here for a session.
func (g *Gate) Waiters(space store.Space, handle store.Handle) int {
	return g.queues.waiters(func(s session) bool { return s.space == space && store.HandleOf(s.id) == handle })
}

// Waiting returns the number of requests that wait here for any session.
func (g *Gate) Waiting() int { return g.queues.waiting() }
