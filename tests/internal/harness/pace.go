package harness

import (
	"sync"
	"testing"
	"time"
)

// Pace limits the rate at which a test writes. It is safe for concurrent use. A nil Pace is a flood.
type Pace struct {
	bytesPerSecond int

	mu   sync.Mutex
	next time.Time // when the next write is due
}

// Wait blocks until a write of the given size is due. A stall is not made up for by a burst.
func (p *Pace) Wait(bytes int) {
	if p == nil {
		return
	}
	p.mu.Lock()
	delay := max(0, time.Until(p.next))
	p.next = time.Now().Add(delay + time.Duration(bytes)*time.Second/time.Duration(p.bytesPerSecond))
	p.mu.Unlock()
	<-time.After(delay)
}

// ForEachPace runs a test that fills a memory limit, given in bytes. In a flood, each write evicts
// for itself. Servers also evict in the background, so the run through agents repeats the test at a
// pace with which that keeps up.
func ForEachPace(t *testing.T, limit int, test func(*testing.T, *Pace)) {
	t.Run("flood", func(t *testing.T) { test(t, nil) })
	if !IsAgentRun() {
		return
	}
	// Servers free 1/32 of the limit ten times a second.
	t.Run("paced", func(t *testing.T) { test(t, &Pace{bytesPerSecond: limit / 6}) })
}
