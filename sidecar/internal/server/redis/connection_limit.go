package redis

import (
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/admission"
)

// Limits for clients that have yet to authenticate. No tenant's quota covers them.
const (
	maxUnauthenticated = 2048 // connections
	// maxUnauthenticatedInput is the size of an incomplete command in bytes. It fits in the smallest
	// input buffer.
	maxUnauthenticatedInput = 2 * maxPasswordLen
	// maxUnauthenticatedCommands bounds the replies that a client can leave unread.
	maxUnauthenticatedCommands = 32
)

// ConnectionLimit bounds the connections of all listeners. Those that have yet to authenticate may
// occupy half of it, up to maxUnauthenticated. Beyond that one of them is evicted, so a flood of
// idle connections cannot lock out legitimate clients. It is safe for concurrent use.
type ConnectionLimit struct {
	limit int

	mu              sync.Mutex
	open            int                     // guarded by mu
	unauthenticated *admission.Queue[*conn] // guarded by mu
}

// NewConnectionLimit returns a limit of n connections, which must be positive.
func NewConnectionLimit(n int) *ConnectionLimit {
	l := &ConnectionLimit{limit: n}
	l.unauthenticated = admission.NewQueue(min(n/2, maxUnauthenticated), l.evict)
	return l
}

// acquire counts c, evicting an unauthenticated connection if necessary. It returns false if
// authenticated connections occupy the entire limit.
func (l *ConnectionLimit) acquire(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == l.limit {
		l.unauthenticated.Evict()
	}
	if l.open == l.limit {
		return false
	}
	l.open++
	if c.s.requiresPassword() {
		l.unauthenticated.Add(c, c.RemoteAddr())
	}
	return true
}

// promote protects c from eviction. It returns false if c was already evicted.
func (l *ConnectionLimit) promote(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unauthenticated.Remove(c)
	return !c.evicted
}

// release stops counting c.
func (l *ConnectionLimit) release(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unauthenticated.Remove(c)
	if !c.evicted {
		l.open--
	}
}

// evict closes an unauthenticated connection. The caller holds mu.
func (l *ConnectionLimit) evict(c *conn) {
	c.evicted = true
	l.open--
	c.Close()
	c.s.cfg.Metrics.rejected.Inc()
	c.Warn("unauthenticated connection evicted to admit a new one", "limit", l.limit)
}
