package admission

import (
	"net"
	"slices"
	"testing"
)

func TestQueue_EvictsOldestConnectionOfBusiestHost(t *testing.T) {
	var evicted []int
	q := NewQueue(3, func(conn int) { evicted = append(evicted, conn) })
	q.Add(0, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)})
	for conn := 1; conn <= 5; conn++ {
		q.Add(conn, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 2), Port: conn})
	}
	if want := []int{1, 2, 3}; !slices.Equal(evicted, want) {
		t.Errorf("evicted %v, want %v", evicted, want)
	}
	if q.Remove(1) || !q.Remove(4) {
		t.Error("Remove must find the queued connection, and not the evicted one")
	}
	for range 3 {
		q.Evict()
	}
	if want := []int{1, 2, 3, 0, 5}; !slices.Equal(evicted, want) || len(q.hosts) != 0 {
		t.Errorf("evicted %v and retained %d hosts, want %v and none", evicted, len(q.hosts), want)
	}
}
