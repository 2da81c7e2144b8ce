package app

import (
	"runtime"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// relaxTimers calms Go's monitor thread, which otherwise wakes every 70 µs while a request or a sync is
// in progress. With one CPU, reads wait for that thread to notice a blocked sync, so it must stay alert.
func relaxTimers() {
	if runtime.GOMAXPROCS(0) > 1 {
		platform.SetTimerSlack(time.Millisecond)
	}
}
