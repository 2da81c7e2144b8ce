package server

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const logInterval = 10 * time.Second

// LogLimit limits a log line to one in ten seconds and counts the skipped ones. The zero value is
// ready to use.
type LogLimit struct {
	mu     sync.Mutex
	next   time.Time // guarded by mu
	missed int64     // guarded by mu
}

// Allow reports whether to log now, and how many lines were skipped since the last one. The
// argument is the current time.
func (s *LogLimit) Allow(at time.Time) (unlogged int64, now bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at.Before(s.next) {
		s.missed++
		return 0, false
	}
	unlogged, s.missed, s.next = s.missed, 0, at.Add(logInterval)
	return unlogged, true
}

// LimitLog returns a logger for lines that a client can cause as often as it likes. It writes each
// message once in ten seconds, for each value of the attribute "tenant". The attribute "unlogged"
// says how many lines were skipped. Messages must be constants, because each is remembered.
func LimitLog(log *slog.Logger) *slog.Logger {
	return slog.New(&limitedLog{Handler: log.Handler(), limits: new(sync.Map)})
}

type limitedLog struct {
	slog.Handler
	limits *sync.Map // of *LogLimit, by logLine
}

// logLine identifies the lines that share a limit.
type logLine struct{ message, tenant string }

// WithAttrs returns a handler that shares the limits.
func (h *limitedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &limitedLog{h.Handler.WithAttrs(attrs), h.limits}
}

// WithGroup returns a handler that shares the limits.
func (h *limitedLog) WithGroup(name string) slog.Handler {
	return &limitedLog{h.Handler.WithGroup(name), h.limits}
}

// Handle writes the line, or counts it.
func (h *limitedLog) Handle(ctx context.Context, r slog.Record) error {
	line := logLine{message: r.Message}
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "tenant" {
			line.tenant = a.Value.String()
		}
		return line.tenant == ""
	})
	limit, ok := h.limits.Load(line)
	if !ok {
		limit, _ = h.limits.LoadOrStore(line, &LogLimit{})
	}
	unlogged, now := limit.(*LogLimit).Allow(r.Time)
	if !now {
		return nil
	}
	r.AddAttrs(slog.Int64("unlogged", unlogged))
	return h.Handler.Handle(ctx, r)
}
