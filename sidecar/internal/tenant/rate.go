package tenant

import (
	"sync/atomic"
	"time"
)

// rateLimiter is a lock-free token bucket with a burst of one second. It implements the generic
// cell rate algorithm (ITU-T I.371): each request advances fullAt by one interval, and is admitted
// if fullAt remains at most one second in the future.
type rateLimiter struct {
	limit    int           // requests per second
	interval time.Duration // time to refill one token
	fullAt   atomic.Int64  // when the bucket is full again, in nanoseconds since Tenant.start
}

func newRateLimiter(limit int) *rateLimiter {
	return &rateLimiter{limit: limit, interval: time.Second / time.Duration(limit)}
}

// consumeToken returns 0 if the request is admitted, and otherwise the time until a token is
// available. Exempt requests may overdraw the bucket. Their debt is capped at one second to bound
// the delay for other requests.
func (r *rateLimiter) consumeToken(now time.Duration, exempt bool) (retryAfter time.Duration) {
	for {
		previous := r.fullAt.Load()
		fullAt := max(time.Duration(previous), now) + r.interval
		if excess := fullAt - now - time.Second; excess > 0 {
			if !exempt {
				return excess
			}
			fullAt = min(fullAt, now+2*time.Second)
		}
		if r.fullAt.CompareAndSwap(previous, int64(fullAt)) {
			return 0
		}
	}
}

const (
	// rewriteRate is a tenant's disk bandwidth for amplified writes, in bytes per second.
	rewriteRate = 32 << 20
	// rewriteBurst is the burst allowance, expressed as time at rewriteRate.
	rewriteBurst = 2 * time.Second
)

// rewriteThrottle is a leaky bucket that limits write amplification.
type rewriteThrottle struct {
	semaphore chan struct{} // capacity 1
	// drainedAt is when the bucket is empty again, relative to Tenant.start. Guarded by semaphore.
	drainedAt time.Duration
}

// ThrottleRewrite runs write, a small request that may rewrite a large value on disk, and then
// sleeps as needed to keep the tenant within rewriteRate. write returns the number of bytes
// written. Calls for the same tenant are serialized.
func (t *Tenant) ThrottleRewrite(write func() (bytes int64)) {
	r := &t.rewrites
	r.semaphore <- struct{}{}
	defer func() { <-r.semaphore }()
	bytes := write()
	now := time.Since(t.start)
	r.drainedAt = max(r.drainedAt, now) + time.Duration(bytes)*time.Second/rewriteRate
	time.Sleep(min(r.drainedAt-now-rewriteBurst, time.Second))
}
