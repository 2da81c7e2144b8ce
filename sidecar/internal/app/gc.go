package app

import (
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// How much garbage the heap may have before a collection: a percentage of the live memory, plus a
// fixed amount, so that a small daemon does not collect all the time.
const (
	garbageShare = 30       // percent
	garbage      = 64 << 20 // bytes
)

// reserveGarbage allows the fixed amount of garbage. Go has no setting for it. So the function
// allocates a block of which garbageShare percent are the fixed amount. The block counts as live
// memory, but it is never touched and uses no physical memory (docs/decisions, 0012). If GOGC or
// GOMEMLIMIT is set, it does nothing.
func (a *App) reserveGarbage() error {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	a.reserve = make([]byte, garbage/garbageShare*100)
	journal.UseHugePages(garbage) // the garbage will fill them
	return unix.Madvise(a.reserve, unix.MADV_DONTNEED)
}

// boundGarbage sets the percentage. It is called after the journal is loaded: loading leaves little
// garbage, and more collections would slow it down.
func (a *App) boundGarbage() {
	if a.reserve == nil {
		return
	}
	before := debug.SetGCPercent(garbageShare)
	a.onStop("garbage collector", func() error {
		debug.SetGCPercent(before)
		return nil
	})
}
