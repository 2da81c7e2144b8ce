package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// Runtime is an Executor's only source of time, randomness and concurrency, so that a simulation can
// run it deterministically.
type Runtime interface {
	Now() time.Time
	// Uptime returns the milliseconds since the host has booted.
	Uptime() int64
	Random() uint64
	// Go runs f concurrently.
	Go(f func())
	// Wait blocks until ctx is done or ready is closed.
	Wait(ctx context.Context, ready <-chan struct{})
	// WithDeadline is context.WithDeadline on the clock of Now.
	WithDeadline(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc)
}

// systemRuntime is the Runtime of a daemon.
type systemRuntime struct{}

func (systemRuntime) Now() time.Time { return time.Now() }
func (systemRuntime) Uptime() int64  { return platform.UptimeMillis() }
func (systemRuntime) Random() uint64 { return rand.Uint64() }
func (systemRuntime) Go(f func())    { go f() }

func (systemRuntime) Wait(ctx context.Context, ready <-chan struct{}) {
	select {
	case <-ready:
	case <-ctx.Done():
	}
}

func (systemRuntime) WithDeadline(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, deadline)
}
