package locks

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// backgroundTasks tracks the renewals and releases that the daemon performs on a holder's behalf.
// They may be retried for seconds, and must not affect a later acquisition with the same token. It is
// safe for concurrent use.
type backgroundTasks struct {
	count atomic.Int64 // lets the common case skip mu

	mu     sync.Mutex
	byHold map[holdID][]*backgroundTask // guarded by mu
}

type backgroundTask struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// begin registers a task. It must execute its commands with ctx, and then call end.
func (b *backgroundTasks) begin(id holdID) (ctx context.Context, end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	task := &backgroundTask{cancel: cancel, done: make(chan struct{})}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byHold == nil {
		b.byHold = make(map[holdID][]*backgroundTask)
	}
	b.byHold[id] = append(b.byHold[id], task)
	b.count.Add(1)
	return ctx, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.byHold[id] = slices.DeleteFunc(b.byHold[id], func(other *backgroundTask) bool { return other == task })
		if len(b.byHold[id]) == 0 {
			delete(b.byHold, id)
		}
		b.count.Add(-1)
		cancel()
		close(task.done)
	}
}

// supersede cancels the tasks for the lock of cmd and a token, and waits for them to end. The
// Executor then orders their attempts before cmd. It reports whether there were any.
func (b *backgroundTasks) supersede(cmd command.Command, token []byte) bool {
	if b.count.Load() == 0 {
		return false
	}
	b.mu.Lock()
	tasks := slices.Clone(b.byHold[holdIDOf(cmd, token)])
	b.mu.Unlock()
	for _, task := range tasks {
		task.cancel()
	}
	for _, task := range tasks {
		<-task.done
	}
	if len(tasks) == 0 {
		return false
	}
	b.supersede(cmd, token) // a renewal may have begun a release
	return true
}
