package journal

import (
	"sync"
	"time"
)

// runningClock measures how long the process has waited for the disk while it could have run. On a starved
// CPU, a sync seems slow only because nobody is there to start it or to see its end.
//
// It advances while a sync is in progress, by at most maxUnobserved between two readings, and a timer reads it
// often enough for that to lose nothing. A timer that is late shows that the process had no CPU.
type runningClock struct {
	mu       sync.Mutex
	syncs    int // in progress
	total    time.Duration
	lastStop time.Duration
	lastRead time.Time
	timer    *time.Timer
}

const (
	observeInterval = 2 * time.Millisecond
	maxUnobserved   = 2 * observeInterval
)

// start and stop enclose a sync, and return the time.
func (c *runningClock) start() time.Duration { return c.read(+1) }
func (c *runningClock) stop() time.Duration  { return c.read(-1) }
func (c *runningClock) now() time.Duration   { return c.read(0) }

// sinceLastSync returns how long the syncs in progress have kept the process waiting since one ended.
func (c *runningClock) sinceLastSync() time.Duration {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return now - c.lastStop
}

func (c *runningClock) read(startedSyncs int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.syncs > 0 {
		c.total += min(now.Sub(c.lastRead), maxUnobserved)
	}
	c.lastRead = now
	c.syncs += startedSyncs
	if startedSyncs < 0 {
		c.lastStop = c.total
	}
	switch {
	case c.timer == nil:
		c.timer = time.AfterFunc(observeInterval, func() { c.now() })
	case c.syncs > 0:
		c.timer.Reset(observeInterval)
	default:
		c.timer.Stop()
	}
	return c.total
}
