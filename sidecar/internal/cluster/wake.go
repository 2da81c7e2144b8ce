package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// waitKey identifies a lock or key that a client waits for. In a wakeup, an empty key stands for
// the whole keyspace, or for the whole tenant if the bucket is empty too.
type waitKey struct {
	keyspace command.Keyspace
	session  bool
	key      string
}

func waitKeyOf(c command.Command) waitKey {
	return waitKey{
		keyspace: c.Head().Keyspace, session: c.Op().Properties().Target == command.Sessions,
		key: string(c.Head().Key),
	}
}

// wakeRegistry tracks which nodes have waiters for the locks and keys that this node leads. It is
// best effort: waiters also poll, so a lost wakeup costs one backoff interval.
type wakeRegistry struct {
	inflight       atomic.Int32 // wakeups being sent
	hasSubscribers atomic.Bool  // lets the common case skip mu

	mu sync.Mutex
	// subscribers holds the waiting nodes by key, for the current and the previous period. Guarded
	// by mu.
	subscribers [2]map[waitKey][]uint64
	periodStart time.Time // guarded by mu
}

const (
	// subscriptionPeriod is the minimum lifetime of a subscription. Waiters renew it by polling at
	// a much shorter interval.
	subscriptionPeriod = 3 * time.Second
	// maxSubscribedKeys limits the keys tracked per period.
	maxSubscribedKeys = 16 << 10
	// maxInflightWakeups limits concurrent wake requests. Excess wakeups are dropped.
	maxInflightWakeups = 256
)

// updateWaiters runs after a command was executed on this node. It subscribes a remote requester
// that found a lock busy or read a version, and wakes the waiters for whatever the command released
// or changed.
func (ex *Executor) updateWaiters(requester uint64, c command.Command, r command.Result, err error) {
	w := &ex.wakeups
	remote := requester != ex.self
	switch {
	case err != nil:
		return
	case remote && (r.Status == command.Busy || c.Op() == command.OpGetVersion):
		w.subscribe(waitKeyOf(c), requester, ex.runtime.Now())
		return
	case !remote && !w.hasSubscribers.Load():
		return
	}
	keys := appendChangedKeys(nil, c, r)
	if remote {
		ex.wakeLocalWaiters(keys)
	}
	if len(keys) > 0 && w.hasSubscribers.Load() {
		ex.sendWakeups(w.popSubscribers(keys), requester)
	}
}

// appendChangedKeys appends the locks that c released and the keys that it changed.
func appendChangedKeys(keys []waitKey, c command.Command, r command.Result) []waitKey {
	if command.Unblocks(c, r) || c.Op().Properties().ChangesVersion {
		keys = append(keys, waitKeyOf(c))
	}
	switch c := c.(type) {
	case *command.Flush:
		flushed := c.Keyspace
		if c.ByPrefix {
			flushed.Bucket = "" // wakes the whole tenant
		}
		keys = append(keys, waitKey{keyspace: flushed})
	case *command.FlushTenant:
		keys = append(keys, waitKey{keyspace: command.Keyspace{Tenant: c.Keyspace.Tenant}})
	case *command.Rename:
		keys = append(keys, waitKey{keyspace: c.Keyspace, key: string(c.NewKey)})
	case *command.Batch:
		for i, result := range c.Response.Results {
			keys = appendChangedKeys(keys, c.Commands[i], result)
		}
	}
	return keys
}

func (ex *Executor) wakeLocalWaiters(keys []waitKey) {
	for _, key := range keys {
		ex.host.Wake(key.keyspace, key.session, key.key)
	}
}

func (w *wakeRegistry) subscribe(key waitKey, node uint64, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.periodStart) > subscriptionPeriod {
		w.subscribers = [2]map[waitKey][]uint64{make(map[waitKey][]uint64), w.subscribers[0]}
		w.periodStart = now
	}
	if nodes := w.subscribers[0][key]; !slices.Contains(nodes, node) && len(w.subscribers[0]) < maxSubscribedKeys {
		w.subscribers[0][key] = append(nodes, node)
		w.hasSubscribers.Store(true)
	}
}

// popSubscribers removes the subscriptions to the given keys and returns them by node.
func (w *wakeRegistry) popSubscribers(keys []waitKey) map[uint64][]waitKey {
	byNode := make(map[uint64][]waitKey)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, subscribers := range w.subscribers {
		collect := func(key waitKey) {
			for _, node := range subscribers[key] {
				byNode[node] = append(byNode[node], key)
			}
			delete(subscribers, key)
		}
		for _, key := range keys {
			if key.key != "" {
				collect(key)
				continue
			}
			for subscribed := range subscribers {
				inTenant := key.keyspace == command.Keyspace{Tenant: subscribed.keyspace.Tenant}
				if (subscribed.keyspace == key.keyspace || inTenant) && !subscribed.session {
					collect(subscribed)
				}
			}
		}
	}
	w.hasSubscribers.Store(len(w.subscribers[0])+len(w.subscribers[1]) > 0)
	return byNode
}

// sendWakeups asynchronously notifies the subscribers other than the requester. Errors are ignored
// because waiters also poll.
func (ex *Executor) sendWakeups(byNode map[uint64][]waitKey, requester uint64) {
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		keys := byNode[node]
		if node == requester {
			continue
		}
		if ex.wakeups.inflight.Add(1) > maxInflightWakeups {
			ex.wakeups.inflight.Add(-1)
			ex.metrics.wakesDropped.Inc()
			continue
		}
		ex.metrics.wakesSent.Inc()
		ex.runtime.Go(func() {
			defer ex.wakeups.inflight.Add(-1)
			_, _ = ex.call(context.Background(), node, appendWakeRequest([]byte{requestWake}, keys))
		})
	}
}

func appendWakeRequest(b []byte, keys []waitKey) []byte {
	encoded := make([]wakeKey, len(keys))
	for i, key := range keys {
		encoded[i] = wakeKey{
			Tenant: key.keyspace.Tenant, Bucket: key.keyspace.Bucket, Key: key.key,
			Session: key.session,
		}
	}
	return command.AppendCBOR(b, &wakeRequest{Keys: encoded})
}

// serveWake wakes the local waiters for the keys in a wakeRequest.
func (ex *Executor) serveWake(body []byte) error {
	var req wakeRequest
	if _, err := decodeMessage(body, &req); err != nil {
		return err
	}
	for _, k := range req.Keys {
		ex.host.Wake(command.Keyspace{Tenant: k.Tenant, Bucket: k.Bucket}, k.Session, k.Key)
	}
	return nil
}
