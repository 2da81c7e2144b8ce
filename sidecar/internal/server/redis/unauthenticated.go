package redis

import (
	"container/list"
	"math"
	"sync"
)

// unauthenticatedConns tracks connections that have yet to authenticate. They may occupy half of
// the connection limit; beyond that the oldest is evicted, so a flood of idle connections cannot
// lock out legitimate clients. It is safe for concurrent use.
type unauthenticatedConns struct {
	mu    sync.Mutex
	limit int
	conns list.List // FIFO of *conn; guarded by mu
}

// newUnauthenticatedConns derives its limit from the connection limit, where 0 means unlimited.
func newUnauthenticatedConns(connections int64) *unauthenticatedConns {
	if connections == 0 {
		return &unauthenticatedConns{limit: math.MaxInt}
	}
	return &unauthenticatedConns{limit: int(max(1, connections/2))}
}

// remove stops tracking c. It returns false if c was evicted, in which case its quota has already
// been released.
func (s *unauthenticatedConns) remove(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.unauthenticatedEntry != nil {
		s.conns.Remove(c.unauthenticatedEntry)
		c.unauthenticatedEntry = nil
	}
	return !c.evicted
}

// admitUnauthenticated acquires connection quota for c, evicting the oldest unauthenticated
// connection if necessary. It returns false if authenticated connections hold the entire quota.
func (s *Server) admitUnauthenticated(c *conn) bool {
	l := s.unauthenticated
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conns.Len() >= l.limit {
		s.evictOldestUnauthenticated()
	}
	admitted := s.cfg.Connections.TryAcquire(1)
	if !admitted && s.evictOldestUnauthenticated() {
		admitted = s.cfg.Connections.TryAcquire(1)
	}
	if !admitted {
		return false
	}
	c.unauthenticatedEntry = l.conns.PushBack(c)
	return true
}

// evictOldestUnauthenticated reports whether there was a connection to evict. The caller must hold
// s.unauthenticated.mu.
func (s *Server) evictOldestUnauthenticated() bool {
	oldest := s.unauthenticated.conns.Front()
	if oldest == nil {
		return false
	}
	c := s.unauthenticated.conns.Remove(oldest).(*conn)
	c.unauthenticatedEntry = nil
	c.evicted = true
	s.cfg.Connections.Release(1)
	c.Close()
	s.cfg.Metrics.rejected.Inc()
	c.Warn("unauthenticated connection evicted to admit a new one", "limit", s.unauthenticated.limit)
	return true
}
