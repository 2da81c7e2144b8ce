package membership

import "time"

// ToleratedDelay is how long a node may keep others waiting without being charged for it.
const ToleratedDelay = 200 * time.Millisecond

// DelayBudget is a token bucket for the time that a node keeps others waiting beyond ToleratedDelay.
// The zero value is full. Times are in milliseconds.
type DelayBudget struct {
	chargedUntil int64 // earlier delays have been charged
	refilledAt   int64 // when the budget will be full again
}

// Charge records a wait that began at since and still lasts, and reports whether it exceeds a budget
// of the given size. Waits that overlap are charged once. Without delays, an empty budget refills in
// refillTime.
func (b *DelayBudget) Charge(since, now int64, size, refillTime time.Duration) (isExceeded bool) {
	delayedSince := max(since+ToleratedDelay.Milliseconds(), b.chargedUntil)
	if delayedSince >= now {
		return false
	}
	refillMillis := refillTime.Milliseconds()
	debt := max(b.refilledAt-delayedSince, 0) + (now-delayedSince)*refillMillis/size.Milliseconds()
	b.chargedUntil = now
	b.refilledAt = now + min(debt, refillMillis)
	return debt > refillMillis
}

// IsFull reports whether the budget has refilled at now.
func (b DelayBudget) IsFull(now int64) bool { return now >= b.refilledAt }
