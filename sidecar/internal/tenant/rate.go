package tenant

import (
	"sync/atomic"
	"time"
)

// rate is a token bucket that holds the requests of one second. It stores one number: the time when
// the bucket will be full again (the generic cell rate algorithm of ATM networks, ITU-T I.371).
// Each request moves that time forward by its share of a second. A request is served if the new
// time is at most one second away.
type rate struct {
	limit int           // requests a second
	each  time.Duration // a request's share of a second
	full  atomic.Int64  // when the bucket is full, as a time.Duration since the tenant's start
}

func newRate(limit int) *rate { return &rate{limit: limit, each: time.Second / time.Duration(limit)} }

// take counts a request at the time now. It returns 0 if the request may be served, and otherwise
// how long to wait. With must, the request is always served, even if the bucket is empty. Such
// requests create a debt of at most one second, so the tenant's other requests never wait much
// longer.
func (r *rate) take(now time.Duration, must bool) (wait time.Duration) {
	for {
		was := r.full.Load()
		full := max(time.Duration(was), now) + r.each
		if over := full - now - time.Second; over > 0 {
			if !must {
				return over
			}
			full = min(full, now+2*time.Second)
		}
		if r.full.CompareAndSwap(was, int64(full)) {
			return 0
		}
	}
}

const (
	// rewriteRate is how many bytes a second the daemon writes to the disk for a tenant's small
	// requests that cause large writes.
	rewriteRate = 32 << 20
	// rewriteBurst is how many seconds' worth of rewriteRate may be written at once.
	rewriteBurst = 2 * time.Second
)

// rewrites limits the bytes written to the disk for small requests that cause large writes.
type rewrites struct {
	turn chan struct{} // holds the request that is running
	// when the written bytes are paid for, since the tenant's start; guarded by turn
	paid time.Duration
}

// Rewrite runs do for a small request that may cause a large write to the disk. do returns the
// number of bytes written. Rewrite then waits, if needed, to keep the tenant within rewriteRate. It
// runs one such request of a tenant at a time.
func (t *Tenant) Rewrite(do func() (bytes int64)) {
	r := &t.rewrites
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	bytes := do()
	now := time.Since(t.start)
	r.paid = max(r.paid, now) + time.Duration(bytes)*time.Second/rewriteRate
	time.Sleep(min(r.paid-now-rewriteBurst, time.Second))
}
