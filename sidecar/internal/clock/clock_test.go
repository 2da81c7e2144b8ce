package clock

import (
	"testing"
	"time"
)

func TestBoot_CountsTimeInSuspend(t *testing.T) {
	now := time.Now()
	b := NewBoot(now)
	for range 1000 { // jitter must not be counted as suspend
		b.Adjust()
	}
	before := b.Now()
	if d := before - now.UnixMilli(); d < 0 || d > 10_000 || b.suspended.Load() != 0 {
		t.Errorf("clock is off by %d ms", d)
	}
	b.boot -= 60_000 // simulates a one-minute suspend
	b.Adjust()
	if d := b.Now() - before; d < 60_000 || d > 70_000 {
		t.Errorf("clock advanced by %d ms, want about 60,000", d)
	}
	b.boot += 60_000 // simulates CLOCK_BOOTTIME moving backwards
	last := b.Now()
	b.Adjust()
	if n := b.Now(); n < last {
		t.Errorf("clock went backwards from %d to %d", last, n)
	}
}
