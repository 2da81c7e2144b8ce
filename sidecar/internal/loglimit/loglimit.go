// Package loglimit rate-limits the log messages that clients can trigger at will, and keeps a slow
// log reader from blocking the daemon.
package loglimit

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const logInterval = 10 * time.Second

// Limiter allows one log record every ten seconds. The zero value is ready to use.
type Limiter struct {
	mu          sync.Mutex
	nextAllowed time.Time // guarded by mu
	suppressed  int64     // guarded by mu
}

// Allow reports whether a record may be logged and, if so, how many were suppressed before it.
func (l *Limiter) Allow(now time.Time) (suppressed int64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.nextAllowed) {
		l.suppressed++
		return 0, false
	}
	suppressed = l.suppressed
	l.suppressed = 0
	l.nextAllowed = now.Add(logInterval)
	return suppressed, true
}

// budgetRecords is the number of records that a Budget allows per logInterval.
const budgetRecords = 100

// Budget is for messages of which each one matters, short of a flood. It allows 100 records in ten
// seconds. The zero value is ready to use.
type Budget struct {
	mu        sync.Mutex
	renewAt   time.Time // guarded by mu
	remaining int       // guarded by mu
}

// Allow reports whether a record may be logged.
func (b *Budget) Allow(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !now.Before(b.renewAt) {
		b.renewAt = now.Add(logInterval)
		b.remaining = budgetRecords
	}
	if b.remaining == 0 {
		return false
	}
	b.remaining--
	return true
}

// Wrap returns a logger that emits each message at most once every ten seconds per value of
// the "tenant" attribute, with a count of the suppressed records. Messages must be constants,
// because the limiters are never evicted.
func Wrap(log *slog.Logger) *slog.Logger {
	return slog.New(&rateLimitedHandler{Handler: log.Handler(), limiters: new(sync.Map)})
}

type rateLimitedHandler struct {
	slog.Handler
	limiters *sync.Map // limiterKey to *Limiter; shared with derived handlers
}

type limiterKey struct{ message, tenant string }

// WithAttrs implements slog.Handler.
func (h *rateLimitedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &rateLimitedHandler{h.Handler.WithAttrs(attrs), h.limiters}
}

// WithGroup implements slog.Handler.
func (h *rateLimitedHandler) WithGroup(name string) slog.Handler {
	return &rateLimitedHandler{h.Handler.WithGroup(name), h.limiters}
}

// Handle implements slog.Handler.
func (h *rateLimitedHandler) Handle(ctx context.Context, r slog.Record) error {
	key := limiterKey{message: r.Message}
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "tenant" {
			key.tenant = a.Value.String()
		}
		return key.tenant == ""
	})
	limiter, ok := h.limiters.Load(key)
	if !ok {
		limiter, _ = h.limiters.LoadOrStore(key, &Limiter{})
	}
	suppressed, ok := limiter.(*Limiter).Allow(r.Time)
	if !ok {
		return nil
	}
	r.AddAttrs(slog.Int64("suppressed", suppressed))
	return h.Handler.Handle(ctx, r)
}
