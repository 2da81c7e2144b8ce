package locks

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The shortest and the longest pause between two tries of a queue's first waiter.
const (
	minBackoff = 10 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// waiter is one wait for a lock. Its channel holds one wake-up, which is sent when the lock is
// released or when the waiter becomes the first in the queue.
type waiter struct {
	wake  chan struct{}
	place *list.Element       // in its queue
	who   *command.ClientInfo // nil: unknown
	since time.Time
}

func (w *waiter) signal() {
	select {
	case w.wake <- struct{}{}:
	default: // a wake-up is already there
	}
}

// head returns the first waiter of a queue. The queue must not be empty.
func head(queue *list.List) *waiter { return queue.Front().Value.(*waiter) }

func (l *Locker) queued(c command.Command) bool {
	if l.waiting.Load() == 0 {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queues[nameOf(c)] != nil
}

// enqueue adds a waiter at the end of the queue, and wakes it if it is the first.
func (l *Locker) enqueue(n name, who *command.ClientInfo) *waiter {
	w := &waiter{wake: make(chan struct{}, 1), who: who, since: time.Now()}
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.queues[n]
	if queue == nil {
		queue = list.New()
		l.queues[n] = queue
		l.listed[n.listed()] = queue
	}
	w.place = queue.PushBack(w)
	l.waiting.Add(1)
	if queue.Len() == 1 {
		w.signal()
	}
	return w
}

// dequeue removes a waiter. If it was the first, the next one is woken.
func (l *Locker) dequeue(n name, w *waiter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.queues[n]
	wasHead := head(queue) == w
	queue.Remove(w.place)
	l.waiting.Add(-1)
	if queue.Len() == 0 {
		delete(l.queues, n)
		delete(l.listed, n.listed())
	} else if wasHead {
		head(queue).signal()
	}
}

// Waiter describes a client that waits for a lock.
type Waiter struct {
	Who    command.ClientInfo
	Waited time.Duration
}

// Queue returns the first waiters of a held lock, at most limit, and the number of all waiters on
// this host.
func (l *Locker) Queue(held *command.LockInfo, limit int) (first []Waiter, all int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.listed[name{space: held.Keyspace, session: held.Session, key: held.Name}]
	if queue == nil {
		return nil, 0
	}
	for e := queue.Front(); e != nil && len(first) < limit; e = e.Next() {
		w := e.Value.(*waiter)
		row := Waiter{Waited: time.Since(w.since)}
		if w.who != nil {
			row.Who = *w.who
		}
		first = append(first, row)
	}
	return first, queue.Len()
}

// Contended returns the names of the locks with the most waiters on this host, at most limit.
func (l *Locker) Contended(limit int) (first []command.LockInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var names []name
	for n, queue := range l.queues {
		at, _ := slices.BinarySearchFunc(names, queue.Len(), func(n name, length int) int { return length - l.queues[n].Len() })
		names = slices.Insert(names, at, n)
		names = names[:min(len(names), limit)]
	}
	for _, n := range names {
		first = append(first, command.LockInfo{Keyspace: n.space, Name: n.listed().key, Session: n.session})
	}
	return first
}

func (l *Locker) isHead(n name, w *waiter) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return head(l.queues[n]) == w
}

func (l *Locker) wake(n name) {
	if l.waiting.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if queue := l.queues[n]; queue != nil {
		head(queue).signal()
	}
}

// Wait takes the lock of a SessionOpen or LockAcquire, and waits up to wait for it. The number
// of waiters is not limited. It returns a Busy result if the lock is still held at the end.
// Otherwise it returns ErrStopping, ErrClosed, or the error of the executor or of ctx. It also
// continues to wait while the executor can't decide (command.ErrUnavailable).
func (c *Client) Wait(ctx context.Context, cmd command.Acquirer, wait time.Duration) (command.Result, error) {
	began := time.Now()
	r, err := c.wait(ctx, cmd, began.Add(wait))
	c.l.cfg.Metrics.waited(time.Since(began), r, err)
	return r, err
}

func (c *Client) wait(ctx context.Context, cmd command.Acquirer, end time.Time) (command.Result, error) {
	l, n := c.l, nameOf(cmd)
	w := l.enqueue(n, cmd.LockClaim().Client)
	defer l.dequeue(n, w)
	cmd.LockClaim().Queued = false // an earlier try may have set it, and the waiter itself is in the queue now

	// A client that continues without the lock needs the data, but only in the last answer. Earlier
	// answers would send it for nothing, perhaps from another host.
	open, isSession := cmd.(*command.SessionOpen)
	readIfBusy := isSession && open.ReadIfBusy
	if readIfBusy {
		open.ReadIfBusy = false
	}
	pause := time.Until(end)
	for backoff := minBackoff; ; {
		if err := l.pause(ctx, max(0, pause), w.wake); err != nil {
			return command.Result{}, err
		}
		if pause = time.Until(end); pause <= 0 {
			if readIfBusy {
				open.ReadIfBusy = true
			}
			return c.attempt(ctx, cmd)
		}
		if !l.isHead(n, w) {
			continue // it gets a wake-up when it becomes the first
		}
		r, err := c.attempt(ctx, cmd)
		switch {
		case errors.Is(err, command.ErrUnavailable):
			pause = min(pause, backoff)
		case err != nil || r.Status != command.Busy:
			return r, err
		default:
			pause = min(pause, backoff, leaseLeft(r.Now, cmd.LockGrant().Holder))
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// leaseLeft returns how long the holder's lease still lasts. When it ends, the lock is free.
func leaseLeft(now int64, h *command.Hold) time.Duration {
	if h.Until == 0 {
		return maxBackoff
	}
	return Milliseconds(max(1, h.Until-now))
}

// Milliseconds converts n to a Duration. If n is too large, it returns the longest possible one.
func Milliseconds(n int64) time.Duration {
	const most = int64(1<<63-1) / int64(time.Millisecond)
	return time.Duration(min(n, most)) * time.Millisecond
}
