package tenant

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Free is how many bytes of an answer need no reservation. They are counted only if the client does
// not read them at once.
const Free = 64 << 10

// ErrNoMemory is returned when an answer has waited too long for memory that other answers use.
var ErrNoMemory = errors.New("other answers of this tenant use the memory that this one needs (limits.output_buffer)")

// Reservation is the memory that an answer has reserved from its tenant's quota, from before the
// answer is built until it is written. It belongs to one goroutine. The zero value is for a client
// without a tenant, and has no limit.
type Reservation struct {
	memory   *Memory
	patience time.Duration
	taken    int64
}

// Reservation returns an empty Reservation for the answers of one connection. They wait for memory
// for at most patience.
func (t *Tenant) Reservation(patience time.Duration) Reservation {
	return Reservation{memory: &t.Unread, patience: patience}
}

// Reserve takes n more bytes. It at least doubles the reservation, so that an answer that grows in
// small steps needs few calls. While it waits for memory it releases slot, so that other
// connections are served. It returns ErrNoMemory if the memory is not free in time.
func (r *Reservation) Reserve(n int64, slot *Slot) error {
	if r.memory == nil {
		return nil
	}
	n = max(n, r.taken)
	if !r.memory.share(n) {
		slot.Release()
		got := r.memory.wait(n, r.patience)
		slot.Acquire()
		if !got {
			return ErrNoMemory
		}
	}
	r.taken += n
	return nil
}

// Ensure reserves memory until the answer may have n bytes in all, Free included.
func (r *Reservation) Ensure(n int64, slot *Slot) error {
	if more := n - r.Has(); more > 0 {
		return r.Reserve(more, slot)
	}
	return nil
}

// Settle is called when the answer is built and has n bytes. It gives back the reservation above n
// and returns how many bytes stay reserved.
func (r *Reservation) Settle(n int) int64 {
	if over := r.taken - int64(n); over > 0 {
		r.taken -= over
		r.memory.Give(over)
	}
	return r.taken
}

// Has returns how many bytes the answer may have without a further reservation.
func (r *Reservation) Has() int64 { return r.taken + Free }

// Release gives the whole reservation back.
func (r *Reservation) Release() {
	if r.taken > 0 {
		r.memory.Give(r.taken)
		r.taken = 0
	}
}

// Memory is a quota of bytes for answers. An answer can wait until enough of it is free.
type Memory struct {
	Quota
	waiting atomic.Int32 // answers that wait

	mu    sync.Mutex
	freed chan struct{} // closed when something was given back; guarded by mu
}

// share takes n bytes if they are at most half of the free memory. So small answers still find
// memory while large ones have to wait.
func (m *Memory) share(n int64) bool {
	for {
		used := m.used.Load()
		if m.limit != 0 && n > (m.limit-used)/2 {
			return false
		}
		if m.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

// wait takes n bytes as soon as share allows it. It returns false after patience, or at once if n
// can never fit.
func (m *Memory) wait(n int64, patience time.Duration) bool {
	if n > m.limit/2 {
		return false
	}
	m.waiting.Add(1)
	defer m.waiting.Add(-1)
	timeUp := time.NewTimer(patience)
	defer timeUp.Stop()
	for {
		freed := m.next() // before share, so that no Give is missed
		if m.share(n) {
			return true
		}
		select {
		case <-freed:
		case <-timeUp.C:
			return false
		}
	}
}

func (m *Memory) next() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.freed == nil {
		m.freed = make(chan struct{})
	}
	return m.freed
}

// Give gives n back.
func (m *Memory) Give(n int64) {
	m.Quota.Give(n)
	if m.waiting.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.freed != nil {
		close(m.freed)
		m.freed = nil
	}
}
