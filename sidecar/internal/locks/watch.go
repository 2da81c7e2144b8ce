package locks

import (
	"context"
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// watched is a key or a session's lock with at least one watch. When the key changes or the lock is
// released, the channel is closed.
type watched struct {
	watchers int
	change   chan struct{}
}

// Watch waits until the version of a key differs from version, and leaves the key's new state in
// cmd.Response. When timeout ends first, done and err are nil. Watch returns ErrClosed,
// ErrStopping, or the error of the executor or of ctx.
//
// The caller calls done when it no longer needs the result. Until then, the client's other watches
// do not read their keys. One change can end many watches, and their results can be large.
func (c *Client) Watch(ctx context.Context, cmd *command.GetVersion, version uint64, timeout time.Duration) (r command.Result, done func(), err error) {
	n := nameOf(cmd)
	within, cancel := context.WithTimeoutCause(ctx, timeout, errTimeUp)
	defer cancel()
	for {
		change := c.l.watch(n) // before the key is read, so that no change is missed
		if err = c.l.pause(within, -1, c.looks); err == nil {
			r, err = c.l.decide(ctx, cmd)
			if err == nil && cmd.Response.Version != version {
				c.l.unwatch(n, change)
				return r, c.looked, nil
			}
			c.looked()
		}
		if err == nil {
			err = c.l.pause(within, c.l.lookAgain(cmd.Response.TTLMillis), change)
		}
		c.l.unwatch(n, change)
		switch {
		case errors.Is(err, errTimeUp):
			return command.Result{}, nil, nil
		case err != nil:
			return command.Result{}, nil, err
		}
	}
}

// looked lets the client's next watch read its key.
func (c *Client) looked() { c.looks <- struct{}{} }

var errTimeUp = errors.New("time is up")

// lookAgain returns after what time to read a key again that has not changed: when its value
// expires in left milliseconds (-1: never), or after Config.LookAgain. A negative time means never.
func (l *Locker) lookAgain(left int64) time.Duration {
	look := l.cfg.LookAgain
	switch {
	case left >= 0 && (look == 0 || Milliseconds(left) < look):
		return max(1, Milliseconds(left))
	case look == 0:
		return -1
	}
	return look
}

// pause waits for d or for wake. A negative d means no limit. It returns ErrStopping, or why ctx
// has ended.
func (l *Locker) pause(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	var over <-chan time.Time
	if d >= 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		over = t.C
	}
	select {
	case <-wake:
	case <-over:
	case <-l.stopping:
		return ErrStopping
	case <-ctx.Done():
		if l.isStopping() { // the client is told, although the daemon closes its connection
			return ErrStopping
		}
		return context.Cause(ctx)
	}
	return nil
}

// watch returns a channel that is closed when the key changes. The caller must call unwatch.
func (l *Locker) watch(n name) <-chan struct{} {
	l.watching.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.watches[n]
	if w == nil {
		w = &watched{change: make(chan struct{})}
		l.watches[n] = w
	}
	w.watchers++
	return w.change
}

func (l *Locker) unwatch(n name, change <-chan struct{}) {
	l.watching.Add(-1)
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.watches[n]
	if w == nil || w.change != change {
		return // the key has changed, and changed has removed the entry
	}
	if w.watchers--; w.watchers == 0 {
		delete(l.watches, n)
	}
}

func (l *Locker) changed(n name) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if w := l.watches[n]; w != nil {
		close(w.change)
		delete(l.watches, n)
	}
}

func (l *Locker) flushed(is func(command.Keyspace) bool) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for n, w := range l.watches {
		if is(n.space) {
			close(w.change)
			delete(l.watches, n)
		}
	}
}
