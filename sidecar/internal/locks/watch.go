package locks

import (
	"context"
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// watchEntry is shared by all watches of a key. On the next change, its channel is closed and the
// entry is removed.
type watchEntry struct {
	watchers int
	change   chan struct{}
}

// Watch blocks until the key's version differs from version, and stores the new state in
// cmd.Response. On timeout, both done and err are nil. It returns ErrStopping after Locker.Stop, or
// the error of ctx or the executor.
//
// The caller must call a non-nil done once it has consumed the response. Until then the client's
// other watches cannot read, which bounds memory when one change triggers many large responses.
func (c *Client) Watch(ctx context.Context, cmd *command.GetVersion, version uint64, timeout time.Duration) (r command.Result, done func(), err error) {
	id := lockIDOf(cmd)
	waitCtx, cancel := context.WithTimeoutCause(ctx, timeout, errWatchTimeout)
	defer cancel()
	for {
		change := c.locker.subscribe(id) // before the key is read, so that no change is missed
		if err = c.locker.sleep(waitCtx, -1, c.watchPermit); err == nil {
			r, err = c.locker.execute(ctx, cmd)
			if err == nil && cmd.Response.Version != version {
				c.locker.unsubscribe(id, change)
				return r, c.releaseWatchPermit, nil
			}
			c.releaseWatchPermit()
		}
		if err == nil {
			err = c.locker.sleep(waitCtx, c.locker.nextPollDelay(cmd.Response.TTLMillis), change)
		}
		c.locker.unsubscribe(id, change)
		switch {
		case errors.Is(err, errWatchTimeout):
			return command.Result{}, nil, nil
		case err != nil:
			return command.Result{}, nil, c.locker.attributeToShutdown(ctx, err)
		}
	}
}

// releaseWatchPermit lets the client's next watch read its key.
func (c *Client) releaseWatchPermit() { c.watchPermit <- struct{}{} }

var errWatchTimeout = errors.New("watch timed out")

// nextPollDelay returns how long a watch may sleep without a notification: until the value expires
// or the poll interval elapses. A negative ttlMillis or result means forever.
func (l *Locker) nextPollDelay(ttlMillis int64) time.Duration {
	interval := l.cfg.PollInterval
	switch {
	case ttlMillis >= 0 && (interval == 0 || Milliseconds(ttlMillis) < interval):
		return max(1, Milliseconds(ttlMillis))
	case interval == 0:
		return -1
	}
	return interval
}

// sleep blocks until d elapses or wake is signaled. A negative d disables the timeout. If
// interrupted, it returns ErrStopping or the cause of ctx.
func (l *Locker) sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	var expired <-chan time.Time
	if d >= 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		expired = t.C
	}
	select {
	case <-wake:
	case <-expired:
	case <-l.stopping:
		return ErrStopping
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// subscribe returns a channel that is closed when the key changes. The caller must unsubscribe.
func (l *Locker) subscribe(id lockID) <-chan struct{} {
	l.watching.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.watches[id]
	if w == nil {
		w = &watchEntry{change: make(chan struct{})}
		l.watches[id] = w
	}
	w.watchers++
	return w.change
}

func (l *Locker) unsubscribe(id lockID, change <-chan struct{}) {
	l.watching.Add(-1)
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.watches[id]
	if w == nil || w.change != change {
		return // a notification has already removed the entry
	}
	w.watchers--
	if w.watchers == 0 {
		delete(l.watches, id)
	}
}

func (l *Locker) notifyWatchers(id lockID) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if w := l.watches[id]; w != nil {
		close(w.change)
		delete(l.watches, id)
	}
}

func (l *Locker) notifyKeyspaceWatchers(matches func(command.Keyspace) bool) {
	if l.watching.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, w := range l.watches {
		if matches(id.keyspace) {
			close(w.change)
			delete(l.watches, id)
		}
	}
}
