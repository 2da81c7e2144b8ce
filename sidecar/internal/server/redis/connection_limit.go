package redis

import (
	"container/list"
	"sync"
)

// ConnectionLimit bounds the connections of all listeners. Those that have yet to authenticate may
// occupy half of it; beyond that the oldest is evicted, so a flood of idle connections cannot lock
// out legitimate clients. It is safe for concurrent use.
type ConnectionLimit struct {
	limit int

	mu              sync.Mutex
	open            int       // guarded by mu
	unauthenticated list.List // FIFO of *conn; guarded by mu
}

// NewConnectionLimit returns a limit of n connections, which must be positive.
func NewConnectionLimit(n int) *ConnectionLimit { return &ConnectionLimit{limit: n} }

// acquire counts c, evicting the oldest unauthenticated connection if necessary. It returns false
// if authenticated connections occupy the entire limit.
func (l *ConnectionLimit) acquire(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	exceedsShare := c.s.requiresPassword() && l.unauthenticated.Len() >= l.limit/2
	if exceedsShare || l.open == l.limit {
		l.evictOldest()
	}
	if l.open == l.limit {
		return false
	}
	l.open++
	if c.s.requiresPassword() {
		c.unauthenticatedEntry = l.unauthenticated.PushBack(c)
	}
	return true
}

// promote protects c from eviction. It returns false if c was already evicted.
func (l *ConnectionLimit) promote(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dequeue(c)
	return !c.evicted
}

// release stops counting c.
func (l *ConnectionLimit) release(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dequeue(c)
	if !c.evicted {
		l.open--
	}
}

// evictOldest closes the oldest unauthenticated connection, if any. The caller holds mu.
func (l *ConnectionLimit) evictOldest() {
	oldest := l.unauthenticated.Front()
	if oldest == nil {
		return
	}
	c := oldest.Value.(*conn)
	l.dequeue(c)
	c.evicted = true
	l.open--
	c.Close()
	c.s.cfg.Metrics.rejected.Inc()
	c.Warn("unauthenticated connection evicted to admit a new one", "limit", l.limit)
}

// dequeue removes c from the unauthenticated connections. The caller holds mu.
func (l *ConnectionLimit) dequeue(c *conn) {
	if c.unauthenticatedEntry != nil {
		l.unauthenticated.Remove(c.unauthenticatedEntry)
		c.unauthenticatedEntry = nil
	}
}
