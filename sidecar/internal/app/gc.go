package app

import (
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// The heap may grow by gcPercent of live memory plus gcHeadroomBytes between collections. The fixed
// headroom keeps a small daemon from collecting constantly.
const (
	gcPercent       = 30
	gcHeadroomBytes = 64 << 20
	// An agent runs on every web host, and has little live memory to scan.
	agentGCHeadroomBytes = 4 << 20
)

// allocateBallast provides the fixed headroom, for which Go has no setting. The ballast counts as
// live heap but is never touched, so it uses no physical memory. Setting GOGC or GOMEMLIMIT
// disables it. See docs/decisions/heap-ballast.md.
func (a *App) allocateBallast() error {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	if a.cfg.Cluster.IsAgent() {
		a.ballast = make([]byte, agentGCHeadroomBytes/gcPercent*100)
	} else {
		a.ballast = make([]byte, gcHeadroomBytes/gcPercent*100)
		journal.UseHugePages(gcHeadroomBytes) // the heap will grow into this range anyway
	}
	return unix.Madvise(a.ballast, unix.MADV_DONTNEED)
}

// setGCPercent must run after journal replay, which produces little garbage and would only be
// slowed by more frequent collections.
func (a *App) setGCPercent() {
	if a.ballast == nil {
		return
	}
	previous := debug.SetGCPercent(gcPercent)
	a.onStop("garbage collector", func() error {
		debug.SetGCPercent(previous)
		return nil
	})
}
