// Package admin serves the status page, health, metrics and lists over HTTP, for operators and
// monitors.
//
// access.go says which clients may see the pages, and which may release locks. Sessions are
// identified by handle: the store returns neither session IDs nor lock tokens in listings.
//
// Many or slow clients use little memory: lists are built and written in parts, the number of
// requests at a time is limited for each page, and a client that does not read is disconnected.
package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Config holds the sources of the pages.
type Config struct {
	Executor journal.Executor // must wake the clients that wait for a lock
	Metrics  prometheus.Gatherer
	Ready    func() error                              // nil when the daemon serves
	Status   func(context.Context) (wire.Pairs, error) // what server.status answers
	// Members answers cluster.members. It is nil if there is no cluster.
	Members  func(context.Context) (wire.Pairs, error)
	Overview func(context.Context) (Overview, error)
	// Token is the password for requests over TCP. It is empty if the address is a loopback address
	// and needs none.
	Token     string
	OneTenant bool // there is only one tenant
	Log       *slog.Logger
}

// The default and the largest number of entries in a list.
const (
	listed    = 1_000
	maxListed = 100_000
	// maxHolders is how many holders of one lock are listed.
	maxHolders = 1_000
)

// New returns the handler of all pages.
func New(cfg Config) http.Handler {
	p := &pages{cfg}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", p.health)
	mux.HandleFunc("GET /readyz", p.ready)
	mux.Handle("GET /metrics", few(promhttp.HandlerFor(cfg.Metrics, promhttp.HandlerOpts{})))
	mux.Handle("GET /v1/status", few(http.HandlerFunc(p.status)))
	mux.Handle("GET /v1/locks", few(http.HandlerFunc(p.locks)))
	mux.Handle("GET /v1/sessions", few(http.HandlerFunc(p.sessions)))
	mux.Handle("GET /v1/members", few(http.HandlerFunc(p.members)))
	mux.Handle("GET /{$}", few(http.HandlerFunc(p.root)))
	mux.HandleFunc("GET /status.css", file("status.css", "text/css; charset=utf-8"))
	mux.HandleFunc("GET /status.js", file("status.js", "text/javascript; charset=utf-8"))
	mux.Handle("GET /release", few(p.changes(p.askRelease)))
	mux.Handle("POST /release", few(p.changes(p.release)))
	return p.guard(mux)
}

const (
	// atOnce is how many requests for one page are served at a time.
	atOnce = 16
	// readTimeout is how long a client may take to read a page, or a part of a list.
	readTimeout = 10 * time.Second
)

// few limits h to atOnce requests at a time. Further requests get status 503 and Retry-After.
func few(h http.Handler) http.Handler {
	places := make(chan struct{}, atOnce)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
			h.ServeHTTP(w, r)
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many clients ask for this page at the same time; try again", http.StatusServiceUnavailable)
		}
	})
}

// mustRead starts a new time limit for the client to read what is written next.
func mustRead(w http.ResponseWriter) {
	// A writer without deadlines, as in tests, has no slow client.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
}

// isLoopback reports whether a Host header, with or without a port, names a loopback host.
func isLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

type pages struct{ cfg Config }

// health answers "ok" while the process runs.
func (p *pages) health(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("ok\n")) }

// ready answers "ready" if the daemon serves, or status 503 with the reason.
func (p *pages) ready(w http.ResponseWriter, _ *http.Request) {
	if err := p.cfg.Ready(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Write([]byte("ready\n"))
}

func (p *pages) status(w http.ResponseWriter, r *http.Request) {
	status, err := p.cfg.Status(r.Context())
	p.answer(w, status, err)
}

func (p *pages) members(w http.ResponseWriter, r *http.Request) {
	if p.cfg.Members == nil {
		http.Error(w, "this daemon is alone: cluster.bind is not set", http.StatusNotFound)
		return
	}
	members, err := p.cfg.Members(r.Context())
	p.answer(w, members, err)
}

func (p *pages) locks(w http.ResponseWriter, r *http.Request) {
	p.list(w, r, store.OpListHeld, func(res *store.Result, row func(wire.Pairs)) {
		for _, l := range res.Locks {
			l.Holds = l.Holds[:min(len(l.Holds), maxHolders)]
			row(locks.Lock(l, res.Now))
		}
	})
}

func (p *pages) sessions(w http.ResponseWriter, r *http.Request) {
	p.list(w, r, store.OpListSession, func(res *store.Result, row func(wire.Pairs)) {
		for _, s := range res.Sessions {
			row(locks.Session(s, res.Now))
		}
	})
}

// list writes a JSON list with as many rows as the request asks for. It reads and writes one shard
// at a time. After an error in the middle it closes the connection, so that the client does not
// take the list for complete.
func (p *pages) list(w http.ResponseWriter, r *http.Request, op store.Op, rows func(*store.Result, func(wire.Pairs))) {
	left := listed
	if n, err := strconv.Atoi(r.FormValue("limit")); err == nil && n > 0 {
		left = min(n, maxListed)
	}
	w.Header().Set("Content-Type", "application/json")
	before := "["
	row := func(row wire.Pairs) {
		b, err := row.MarshalJSON()
		if err == nil && left > 0 {
			_, err = fmt.Fprintf(w, "%s%s", before, b)
		}
		if err != nil {
			p.cut(err)
		}
		before = ","
		left--
	}
	for shard := 0; shard < store.Shards && left > 0; shard++ {
		var only store.ShardSet
		only.Add(shard)
		cmd := store.Command{Op: op, Limit: left, Only: &only}
		res, err := p.cfg.Executor.Do(r.Context(), &cmd)
		switch {
		case err != nil && before == "[":
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		case err != nil:
			p.cut(err)
		}
		mustRead(w)
		rows(&res, row)
	}
	fmt.Fprintf(w, "%s]\n", strings.TrimSuffix(before, ","))
}

// cut closes the connection in the middle of an answer.
func (p *pages) cut(err error) {
	p.cfg.Log.Debug("an answer of the admin pages was not sent completely", "error", err)
	panic(http.ErrAbortHandler)
}

// answer writes v as JSON.
func (p *pages) answer(w http.ResponseWriter, v any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		p.cfg.Log.Debug("an answer of the admin pages was not sent completely", "error", err)
	}
}
