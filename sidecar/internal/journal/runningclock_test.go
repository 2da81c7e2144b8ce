package journal

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRunningClock_CountsAStalledDiskButNoStarvedCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c runningClock
		start := c.start()
		<-time.After(time.Second)
		if elapsed := c.stop() - start; elapsed != time.Second {
			t.Errorf("a stalled sync took %v, want 1s", elapsed)
		}
		start = c.start()
		synctest.Wait()
		c.timer.Stop() // without a CPU, it does not run either
		<-time.After(time.Second)
		if elapsed := c.stop() - start; elapsed >= slowSync {
			t.Errorf("a sync without a CPU took %v, which counts as slow", elapsed)
		}
	})
}
