// Package admission limits the connections of peers that have not authenticated.
package admission

import (
	"net"
	"net/netip"
	"slices"
	"sync"
)

// Queue holds a limited number of connections. When it is full, it evicts the oldest connection of
// the host that has the most. Refusing the newest instead would let idle connections lock everybody
// out, and evicting the oldest of all would let one fast host do so. It is safe for concurrent use.
type Queue[Conn comparable] struct {
	limit int
	evict func(Conn)

	mu      sync.Mutex
	entries []entry[Conn] // oldest first
	hosts   map[netip.Addr]*host
}

type entry[Conn any] struct {
	conn Conn
	host *host
}

type host struct {
	address     netip.Addr // zero for all clients of a Unix socket
	connections int
}

// NewQueue returns a queue for limit connections, or one if limit is lower. evict must close a
// connection. It is called with the queue locked.
func NewQueue[Conn comparable](limit int, evict func(Conn)) *Queue[Conn] {
	return &Queue[Conn]{limit: max(1, limit), evict: evict, hosts: make(map[netip.Addr]*host)}
}

// NewConnQueue returns a queue of plain connections.
func NewConnQueue(limit int) *Queue[net.Conn] {
	return NewQueue(limit, func(nc net.Conn) { nc.Close() })
}

// Add adds a connection from the given address, after evicting another if the queue is full.
func (q *Queue[Conn]) Add(conn Conn, from net.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == q.limit {
		q.evictOne()
	}
	var address netip.Addr
	if tcp, ok := from.(*net.TCPAddr); ok {
		address = tcp.AddrPort().Addr()
	}
	h := q.hosts[address]
	if h == nil {
		h = &host{address: address}
		q.hosts[address] = h
	}
	h.connections++
	q.entries = append(q.entries, entry[Conn]{conn: conn, host: h})
}

// Remove removes a connection, and reports whether it was in the queue.
func (q *Queue[Conn]) Remove(conn Conn) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.entries, func(e entry[Conn]) bool { return e.conn == conn })
	if i >= 0 {
		q.removeAt(i)
	}
	return i >= 0
}

// Evict evicts one connection, unless the queue is empty.
func (q *Queue[Conn]) Evict() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) > 0 {
		q.evictOne()
	}
}

func (q *Queue[Conn]) evictOne() {
	victim := 0
	for i, e := range q.entries {
		if e.host.connections > q.entries[victim].host.connections {
			victim = i
		}
	}
	q.evict(q.entries[victim].conn)
	q.removeAt(victim)
}

func (q *Queue[Conn]) removeAt(i int) {
	h := q.entries[i].host
	h.connections--
	if h.connections == 0 {
		delete(q.hosts, h.address)
	}
	q.entries = slices.Delete(q.entries, i, i+1)
}
