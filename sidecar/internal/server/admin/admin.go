// Package admin serves the status page, health checks, metrics and JSON listings over HTTP.
//
// Responses never contain session IDs or lock tokens; sessions are identified by handle. See
// access.go for the access control rules.
//
// Memory usage is bounded regardless of client behavior: listings are streamed, each endpoint has a
// concurrency limit, and writes time out.
package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// Config holds the handler's dependencies.
type Config struct {
	Executor   command.Executor // must wake lock waiters on release
	Metrics    prometheus.Gatherer
	Ready      func() error // returns nil if the daemon is ready
	SafeToStop func() error // returns nil if no quorum depends on the daemon
	Status     func(context.Context, status.Query) status.Report
	Survey     func(context.Context, survey.Query) []survey.Response
	Problems   func(status.Report) []Problem // for the status page, most severe first
	// Token authenticates TCP requests. It may be empty only for a loopback or Unix listener.
	Token string
	Log   *slog.Logger
}

// Size limits for listings.
const (
	defaultListLimit = 1_000
	maxListLimit     = 100_000
	// maxHolders limits the holders listed per lock.
	maxHolders = 1_000
)

// New returns the handler for all admin endpoints.
func New(cfg Config) http.Handler {
	s := &server{cfg: cfg}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", s.handleHealth)
	mux.HandleFunc("GET /readyz", handleCheck(cfg.Ready, "ready"))
	mux.HandleFunc("GET /safe-to-stop", handleCheck(cfg.SafeToStop, "safe to stop"))
	mux.Handle("GET /metrics", limitConcurrency(promhttp.HandlerFor(cfg.Metrics, promhttp.HandlerOpts{})))
	mux.Handle("GET /v1/status", limitConcurrency(http.HandlerFunc(s.handleStatus)))
	mux.Handle("GET /v1/locks", limitConcurrency(http.HandlerFunc(s.handleLocks)))
	mux.Handle("GET /v1/sessions", limitConcurrency(http.HandlerFunc(s.handleSessions)))
	mux.Handle("GET /v1/members", limitConcurrency(http.HandlerFunc(s.handleMembers)))
	mux.Handle("GET /{$}", limitConcurrency(http.HandlerFunc(s.handleStatusPage)))
	mux.HandleFunc("GET /icon.svg", serveAsset("icon.svg", "image/svg+xml"))
	mux.HandleFunc("GET /theme.css", serveAsset("theme.css", "text/css; charset=utf-8"))
	mux.HandleFunc("GET /status.css", serveAsset("status.css", "text/css; charset=utf-8"))
	mux.HandleFunc("GET /status.js", serveAsset("status.js", "text/javascript; charset=utf-8"))
	mux.Handle("GET /release", limitConcurrency(s.requireWriteAccess(s.confirmRelease)))
	mux.Handle("POST /release", limitConcurrency(s.requireWriteAccess(s.handleRelease)))
	mux.Handle("GET /debug/pprof/", limitConcurrency(s.serveProfile(pprof.Index)))
	mux.Handle("GET /debug/pprof/profile", limitConcurrency(s.serveProfile(pprof.Profile)))
	return s.authenticate(mux)
}

// serveProfile withholds profiles from anonymous local users, because taking one slows the daemon down.
func (s *server) serveProfile(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.isOperator(r) {
			http.Error(w, "profiles require a Unix socket or admin_token_file", http.StatusForbidden)
			return
		}
		// A profile may take longer than writeTimeout to record. See extendWriteDeadline for the error.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
		h(w, r)
	}
}

const (
	// maxConcurrentRequests applies to each endpoint separately.
	maxConcurrentRequests = 16
	// writeTimeout applies to a response, or to each chunk of a listing.
	writeTimeout = 10 * time.Second
)

// limitConcurrency responds with 503 and Retry-After above maxConcurrentRequests.
func limitConcurrency(h http.Handler) http.Handler {
	slots := make(chan struct{}, maxConcurrentRequests)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			h.ServeHTTP(w, r)
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many concurrent requests; try again", http.StatusServiceUnavailable)
		}
	})
}

func extendWriteDeadline(w http.ResponseWriter) {
	// This fails only for closed connections and for writers without deadlines; neither can block.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout))
}

// isLoopback reports whether a Host header, with or without a port, names a loopback host.
func isLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

type server struct {
	cfg         Config
	lastRevoked atomic.Value // the form of the last release, as a string
}

func (s *server) handleHealth(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("ok\n")) }

// handleCheck responds with success if check returns nil, and otherwise with 503 and the reason.
func handleCheck(check func() error, success string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Write([]byte(success + "\n"))
	}
}

func (s *server) handleStatus(w http.ResponseWriter, r *http.Request) {
	s.writeJSON(w, s.cfg.Status(r.Context(), status.Query{}))
}

func (s *server) handleMembers(w http.ResponseWriter, r *http.Request) {
	cluster := s.cfg.Status(r.Context(), status.Query{Members: true}).Cluster
	switch {
	case cluster == nil:
		http.Error(w, "clustering is disabled: cluster.role is not set", http.StatusNotFound)
	case cluster.Membership == nil:
		http.Error(w, cluster.MembersError, http.StatusServiceUnavailable)
	default:
		s.writeJSON(w, cluster)
	}
}

func (s *server) handleLocks(w http.ResponseWriter, r *http.Request) {
	cmd := &command.ListHeldLocks{Limit: listLimit(r)}
	s.streamList(w, r, cmd, cmd.Limit, func(now int64, row func(any)) {
		for _, l := range cmd.Response.Locks {
			l.Holders = l.Holders[:min(len(l.Holders), maxHolders)]
			row(locks.DescribeLock(l, now))
		}
	})
}

func (s *server) handleSessions(w http.ResponseWriter, r *http.Request) {
	cmd := &command.ListSessions{Limit: listLimit(r)}
	showsLabels := s.isOperator(r) // they identify the site's users
	s.streamList(w, r, cmd, cmd.Limit, func(now int64, row func(any)) {
		for _, s := range cmd.Response.Sessions {
			if !showsLabels {
				s.Label = ""
			}
			row(locks.DescribeSession(s, now))
		}
	})
}

// listLimit returns the requested number of rows.
func listLimit(r *http.Request) int {
	if n, err := strconv.Atoi(r.FormValue("limit")); err == nil && n > 0 {
		return min(n, maxListLimit)
	}
	return defaultListLimit
}

// streamList writes up to limit rows as a JSON array, one shard at a time. An error after the first
// row aborts the connection, so that a truncated listing cannot be mistaken for a complete one.
func (s *server) streamList(w http.ResponseWriter, r *http.Request, cmd command.Command, limit int, rows func(now int64, row func(any))) {
	remaining := limit
	w.Header().Set("Content-Type", "application/json")
	separator := "["
	row := func(row any) {
		b, err := json.Marshal(row)
		if err == nil && remaining > 0 {
			_, err = fmt.Fprintf(w, "%s%s", separator, b)
		}
		if err != nil {
			s.abortResponse(err)
		}
		separator = ","
		remaining--
	}
	for shard := 0; shard < command.Shards && remaining > 0; shard++ {
		cmd.Head().ShardFilter = new(command.OneShard(shard))
		res, err := s.cfg.Executor.Do(r.Context(), cmd)
		switch {
		case err != nil && separator == "[":
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		case err != nil:
			s.abortResponse(err)
		}
		extendWriteDeadline(w)
		rows(res.Now, row)
	}
	fmt.Fprintf(w, "%s]\n", strings.TrimSuffix(separator, ","))
}

// abortResponse closes the connection mid-response. It does not return.
func (s *server) abortResponse(err error) {
	s.cfg.Log.Debug("failed to write admin response", "error", err)
	panic(http.ErrAbortHandler)
}

func (s *server) writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		s.cfg.Log.Debug("failed to write admin response", "error", err)
	}
}
