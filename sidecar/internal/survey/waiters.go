package survey

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// Waiters combines the lock queues of all nodes.
type Waiters struct {
	Queues  map[LockRef]Queue
	Total   int               // including those of the queues that were not reported
	Missing []string          // the nodes that have not responded
	nodes   map[uint64]string // by liveness scope
}

// Queue has the waiters for one lock.
type Queue struct {
	Length int
	Head   []status.Process // those that have waited the longest
}

// MergeWaiters combines the responses to a Query for queues.
func MergeWaiters(responses []Response) Waiters {
	w := Waiters{Queues: make(map[LockRef]Queue), nodes: make(map[uint64]string)}
	for _, response := range responses {
		for _, scope := range response.Scopes {
			w.nodes[scope] = response.Node
		}
		if response.Absence != "" {
			w.Missing = append(w.Missing, response.Node)
		}
		listed := 0
		for _, local := range response.Queues {
			listed += local.Length
			queue := w.Queues[RefOf(&local.Lock)]
			queue.Length += local.Length
			for _, waiter := range local.Head {
				process := status.NewProcess(waiter.Client, waiter.Waited.Milliseconds())
				process.Node = response.Node
				queue.Head = append(queue.Head, process)
			}
			slices.SortStableFunc(queue.Head, func(a, b status.Process) int { return cmp.Compare(b.ElapsedMS, a.ElapsedMS) })
			queue.Head = queue.Head[:min(len(queue.Head), status.MaxWaiters)]
			w.Queues[RefOf(&local.Lock)] = queue
		}
		w.Total += max(response.Waiters, listed) // release 0.2 states no total
	}
	return w
}

// NodeOf returns the name of the node to which a client is connected, or "" if that did not respond.
func (w Waiters) NodeOf(client command.ClientInfo) string { return w.nodes[client.LivenessScope] }

// Describe returns a held lock with its waiters. now is the store's time.
func (w Waiters) Describe(l command.LockInfo, now int64) status.Lock {
	lock := status.NewLock(l, now)
	queue := w.Queues[RefOf(&l)]
	lock.Holder.Node = w.NodeOf(l.Holders[0].Client)
	lock.Waiting = queue.Length
	lock.Waiters = append(lock.Waiters, queue.Head...)
	return lock
}
