// Package clock provides the monotonic time against which leases and expiry are measured.
package clock

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Func returns milliseconds since 1970 and never goes back.
type Func func() int64

// Boot returns milliseconds since 1970. It starts with the time of the wall clock and ignores
// later changes of the wall clock. It also counts the time while the machine is suspended. After a
// resume it is behind until the next Adjust, so leases last longer, never shorter.
//
// Reading CLOCK_BOOTTIME needs a system call, and reading the monotonic clock does not. So
// Boot reads the monotonic clock, which stops during suspend, and Adjust adds the missed time.
type Boot struct {
	wall  int64     // at the start, ms
	start time.Time // by the monotonic clock
	boot  int64     // CLOCK_BOOTTIME at the start, ms

	suspended atomic.Int64 // ms spent in suspend since the start
}

// NewBoot returns a clock that shows now.
func NewBoot(now time.Time) *Boot {
	return &Boot{wall: now.UnixMilli(), start: now, boot: bootTime()}
}

// Now returns the time. It never goes back.
func (b *Boot) Now() int64 { return b.wall + time.Since(b.start).Milliseconds() + b.suspended.Load() }

// Adjust adds the time that the machine was suspended. One goroutine must call it about twice a
// second.
func (b *Boot) Adjust() {
	// The two clocks are not read at the same instant, so small differences are ignored.
	const noise = 50
	suspended := bootTime() - b.boot - time.Since(b.start).Milliseconds()
	if suspended > b.suspended.Load()+noise {
		b.suspended.Store(suspended)
	}
}

func bootTime() int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic("clock: the kernel has no CLOCK_BOOTTIME: " + err.Error())
	}
	return t.Nano() / 1e6
}
