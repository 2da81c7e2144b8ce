package locks

import (
	"hash/maphash"
	"slices"
	"sync"
)

// pendingReleases tracks the commands in flight with which holders give up their locks. A renewal
// that is refused meanwhile may only have come second, so their results decide whether the lock was
// lost.
//
// It stores a hash of each holdID, because the ID itself would have to be allocated. A collision
// can only delay a report. Its mutex is acquired after Client.mu.
type pendingReleases struct {
	mu     sync.Mutex
	byHold map[uint64]pendingRelease // guarded by mu
}

type pendingRelease struct {
	commands int         // in flight, possibly over several connections; at least 1
	refused  []*heldLock // lost, unless one of the commands has released them
}

// begin registers a command before it is sent. The caller must call end.
func (p *pendingReleases) begin(id holdID) {
	key := maphash.Comparable(bindingSeed, id)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byHold == nil {
		p.byHold = make(map[uint64]pendingRelease)
	}
	pending := p.byHold[key]
	pending.commands++
	p.byHold[key] = pending
}

// addRefused leaves it to end to decide whether h was lost. It returns false if no command is
// releasing h.
func (p *pendingReleases) addRefused(h *heldLock) bool {
	key := maphash.Comparable(bindingSeed, h.holdID)
	p.mu.Lock()
	defer p.mu.Unlock()
	pending, isPending := p.byHold[key]
	if !isPending {
		return false
	}
	pending.refused = append(pending.refused, h)
	p.byHold[key] = pending
	return true
}

// end unregisters a command. After the last one, it returns the locks whose renewal was refused
// although no command is known to have released them.
func (p *pendingReleases) end(id holdID, hasReleased bool) (lost []*heldLock) {
	key := maphash.Comparable(bindingSeed, id)
	p.mu.Lock()
	defer p.mu.Unlock()
	pending := p.byHold[key]
	pending.commands--
	if hasReleased {
		pending.refused = slices.DeleteFunc(pending.refused, func(h *heldLock) bool { return h.holdID == id })
	}
	if pending.commands > 0 {
		p.byHold[key] = pending
		return nil
	}
	delete(p.byHold, key)
	return pending.refused
}
