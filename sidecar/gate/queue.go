package gate

import (
	"container/list"
	"slices"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/store"
)

// Limits for the memory of the gate. Beyond them requests pass at once. A waiting request takes
// about 10 KiB, most of it for its connection.
const (
	maxWaiting  = 4_000  // requests
	maxOfOne    = 250    // requests of one session
	maxSessions = 20_000 // sessions with requests that wait, or that were let in a moment ago
)

// Connections is how many connections the gate's HTTP server needs: one for each waiting request,
// and some for short questions.
const Connections = maxWaiting + 1_000

const (
	// openLimit is how long a request that was let in blocks the next one, if it does not open the
	// session.
	openLimit = time.Second
	// forgetAfter is the time after that in which the request may still open the session.
	forgetAfter = 10 * time.Second
)

type session struct {
	space store.Space
	id    string
}

type queues struct {
	// unused is called when a request that was let in has opened no session.
	unused func(s session, path string)

	mu    sync.Mutex
	of    map[session]*queue // guarded by mu
	total int                // waiters in all queues; guarded by mu
}

type queue struct {
	waiters list.List // of *waiter, in order of arrival
	passes  []*pass   // in the order in which they were let in
}

type waiter struct {
	session session
	first   chan struct{} // closed when the request is the first of its queue
	place   *list.Element
}

// pass is a request that was let in and has not opened the session yet.
type pass struct {
	path    string
	taken   chan struct{} // closed when the request has opened the session, or after openLimit
	overdue bool          // openLimit has passed
	timer   *time.Timer
}

// join adds a request at the end of its session's queue. It returns nil if there are too many.
func (all *queues) join(s session) *waiter {
	all.mu.Lock()
	defer all.mu.Unlock()
	q := all.of[s]
	if all.total >= maxWaiting || q == nil && len(all.of) >= maxSessions || q != nil && q.waiters.Len() >= maxOfOne {
		return nil
	}
	if q == nil {
		q = &queue{}
		all.of[s] = q
	}
	w := &waiter{session: s, first: make(chan struct{})}
	w.place = q.waiters.PushBack(w)
	all.total++
	if q.waiters.Len() == 1 {
		close(w.first)
	}
	return w
}

// taken returns a channel that is closed when the request that was let in last has opened the
// session. It returns nil if there is no such request.
func (all *queues) taken(w *waiter) <-chan struct{} {
	all.mu.Lock()
	defer all.mu.Unlock()
	if passes := all.of[w.session].passes; len(passes) > 0 {
		return passes[len(passes)-1].taken
	}
	return nil
}

func (all *queues) leave(w *waiter) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.remove(w)
	all.tidy(w.session)
}

// letIn removes the first request of a queue, and remembers it until it opens the session.
func (all *queues) letIn(w *waiter, path string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	p := &pass{path: path, taken: make(chan struct{})}
	p.timer = time.AfterFunc(openLimit, func() { all.remind(w.session, p) })
	q := all.of[w.session]
	q.passes = append(q.passes, p)
	all.remove(w)
}

// remove removes a request from its queue. The caller holds mu.
func (all *queues) remove(w *waiter) {
	q := all.of[w.session]
	wasFirst := q.waiters.Front() == w.place
	q.waiters.Remove(w.place)
	all.total--
	if next := q.waiters.Front(); wasFirst && next != nil {
		close(next.Value.(*waiter).first)
	}
}

// tidy drops a queue without requests. The caller holds mu.
func (all *queues) tidy(s session) {
	if q := all.of[s]; q.waiters.Len() == 0 && len(q.passes) == 0 {
		delete(all.of, s)
	}
}

// remind runs when a request that was let in has not opened the session: after openLimit, and again
// after forgetAfter.
func (all *queues) remind(s session, p *pass) {
	all.mu.Lock()
	defer all.mu.Unlock()
	q := all.of[s]
	if q == nil || !slices.Contains(q.passes, p) {
		return
	}
	if !p.overdue {
		p.overdue = true
		close(p.taken)
		p.timer.Reset(forgetAfter)
		return
	}
	q.passes = slices.DeleteFunc(q.passes, func(other *pass) bool { return other == p })
	all.tidy(s)
	all.unused(s, p.path)
}

// opened notes that a request has opened the session. It counts as the request that was let in
// first.
func (all *queues) opened(space store.Space, id []byte) {
	all.mu.Lock()
	defer all.mu.Unlock()
	q := all.of[session{space, string(id)}]
	if q == nil || len(q.passes) == 0 {
		return
	}
	p := q.passes[0]
	q.passes = slices.Delete(q.passes, 0, 1)
	p.timer.Stop()
	if !p.overdue {
		close(p.taken)
	}
	all.tidy(session{space, string(id)})
}

func (all *queues) waiters(matches func(session) bool) int {
	all.mu.Lock()
	defer all.mu.Unlock()
	for s, q := range all.of {
		if matches(s) {
			return q.waiters.Len()
		}
	}
	return 0
}

func (all *queues) waiting() int {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.total
}
