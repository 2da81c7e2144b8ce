package redis

import (
	"container/list"
	"math"
	"sync"
)

// unauthenticated has the connections that have not authenticated yet, if authentication is needed.
// They may use half of the connection limit. When they reach it, the oldest one is closed for the
// next connection. So a client that opens many idle connections does not lock out others. It is
// safe for concurrent use.
type unauthenticated struct {
	mu    sync.Mutex
	limit int
	line  list.List // of *conn, in order of arrival; guarded by mu
}

// newUnauthenticated returns the list for an endpoint with this connection limit. 0 means no limit.
func newUnauthenticated(connections int64) *unauthenticated {
	if connections == 0 {
		return &unauthenticated{limit: math.MaxInt}
	}
	return &unauthenticated{limit: int(max(1, connections/2))}
}

// leave removes a connection from the list, if it is there. It returns false if the connection was
// closed to make room. Such a connection no longer counts against the connection limit.
func (s *unauthenticated) leave(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.place != nil {
		s.line.Remove(c.place)
		c.place = nil
	}
	return !c.dropped
}

// admitUnauthenticated counts an unauthenticated connection against the connection limit. If the
// limit is reached, it closes the oldest unauthenticated connection. It returns false if all
// connections have authenticated.
func (s *Server) admitUnauthenticated(c *conn) bool {
	l := s.unauthenticated
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.line.Len() >= l.limit {
		s.dropOldest()
	}
	if !s.cfg.Connections.TryAcquire(1) && !(s.dropOldest() && s.cfg.Connections.TryAcquire(1)) {
		return false
	}
	c.place = l.line.PushBack(c)
	return true
}

// dropOldest closes the oldest unauthenticated connection. It returns false if there is none. The
// caller holds unauthenticated.mu.
func (s *Server) dropOldest() bool {
	oldest := s.unauthenticated.line.Front()
	if oldest == nil {
		return false
	}
	c := s.unauthenticated.line.Remove(oldest).(*conn)
	c.place, c.dropped = nil, true
	s.cfg.Connections.Release(1)
	c.Close()
	s.cfg.Metrics.turnedAway.Inc()
	c.Warn("connection closed: it did not authenticate and others need its place", "limit", s.unauthenticated.limit)
	return true
}
