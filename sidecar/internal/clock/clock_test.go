package clock

import (
	"testing"
	"time"
)

func TestBoot_CountsTimeInSuspend(t *testing.T) {
	now := time.Now()
	b := NewBoot(now)
	for range 1000 { // noise between the two clocks is no suspend
		b.Adjust()
	}
	before := b.Now()
	if d := before - now.UnixMilli(); d < 0 || d > 10_000 || b.suspended.Load() != 0 {
		t.Errorf("it is %d ms off", d)
	}
	b.boot -= 60_000 // CLOCK_BOOTTIME has gone a minute further than the monotonic clock
	b.Adjust()
	if d := b.Now() - before; d < 60_000 || d > 70_000 {
		t.Errorf("after a minute in suspend it went on by %d ms", d)
	}
	b.boot += 60_000 // whatever the clocks do, it never goes back
	last := b.Now()
	b.Adjust()
	if n := b.Now(); n < last {
		t.Errorf("it went back from %d to %d", last, n)
	}
}
