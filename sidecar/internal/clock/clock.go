// Package clock provides the monotonic time against which leases and expiry are measured.
package clock

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Func returns a non-decreasing time in Unix milliseconds.
type Func func() int64

// Boot is a monotonic clock that includes system suspend. It is initialized from the wall clock
// and ignores later wall clock steps.
//
// Reading CLOCK_BOOTTIME costs a system call, so Now reads Go's monotonic clock, which stops during
// suspend, and Adjust adds the difference. After a resume the clock lags until the next Adjust,
// which can extend leases but never shortens them.
type Boot struct {
	wall  int64     // wall clock at start, Unix ms
	start time.Time // carries the monotonic reading
	boot  int64     // CLOCK_BOOTTIME at start, ms

	suspended atomic.Int64 // ms spent in suspend since the start
}

// NewBoot returns a clock that starts at now.
func NewBoot(now time.Time) *Boot {
	return &Boot{wall: now.UnixMilli(), start: now, boot: bootTime()}
}

// Now returns a non-decreasing time in Unix milliseconds.
func (b *Boot) Now() int64 { return b.wall + time.Since(b.start).Milliseconds() + b.suspended.Load() }

// Adjust accounts for time spent in suspend. A single goroutine should call it about every 500 ms.
func (b *Boot) Adjust() {
	// The two clocks are not read at the same instant, so small differences are ignored.
	const toleranceMillis = 50
	suspended := bootTime() - b.boot - time.Since(b.start).Milliseconds()
	if suspended > b.suspended.Load()+toleranceMillis {
		b.suspended.Store(suspended)
	}
}

func bootTime() int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic("clock: read CLOCK_BOOTTIME: " + err.Error())
	}
	return t.Nano() / 1e6
}
