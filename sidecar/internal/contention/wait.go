package contention

import (
	"cmp"
	"hash/maphash"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// maxShares limits the holders that one wait tells apart. Further ones are counted as Other.
const maxShares = 32

// Lock identifies a lock while it has waiters. Its name is not retained, because it can be long and
// can contain a session ID or other data.
type Lock struct {
	keyspace command.Keyspace
	session  bool
	keyHash  uint64
}

var keySeed = maphash.MakeSeed()

// LockOf returns the lock on which cmd acts. A temporary copy has the same Lock as its session, so
// that a wait continues when it moves there.
func LockOf(cmd command.Command) Lock {
	header := cmd.Head()
	lock := Lock{keyspace: header.Keyspace, session: isSessionCommand(cmd), keyHash: maphash.Bytes(keySeed, header.Key)}
	if lock.session {
		lock.keyspace.Bucket = header.Keyspace.Namespace().Prefix
	}
	return lock
}

func isSessionCommand(cmd command.Command) bool {
	return cmd.Op().Properties().Target == command.Sessions
}

// RouteOf returns the route of the client that sent cmd. client may be nil.
func RouteOf(cmd command.Command, client *command.ClientInfo) Route {
	route := Route{Tenant: cmd.Head().Keyspace.Tenant, Session: isSessionCommand(cmd)}
	if route.Session {
		route.User = cmd.Head().Caller.User
	}
	if client != nil {
		route.Name = client.Route
	}
	return route
}

// queue is the state of a lock that has waiters on this node.
type queue struct {
	waits  map[*Wait]struct{}
	holder *command.Holder // the latest known; nil if there is none yet
	// The holder was last seen at these times of the recorder and the store.
	seenAt      time.Duration
	seenAtStore int64
}

// Wait is a request that waits for a lock. Its fields are guarded by Recorder.mu.
type Wait struct {
	recorder *Recorder
	lock     Lock
	route    Route
	shares   []*share
	current  *share        // of the present holder; nil while that is unknown
	since    time.Duration // the time before this is attributed
}

// share is the part of a wait that one route caused.
type share struct {
	holder     Route
	waited     time.Duration
	maxBlocked int
}

// BeginWait records that route starts to wait for lock. The caller must end the wait.
func (r *Recorder) BeginWait(lock Lock, route Route) *Wait {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[lock]
	if q == nil {
		q = &queue{waits: make(map[*Wait]struct{})}
		r.queues[lock] = q
	}
	w := &Wait{recorder: r, lock: lock, route: route, since: r.now()}
	q.waits[w] = struct{}{}
	if q.holder != nil {
		w.attach(q.holder.Client.Route)
	}
	return w
}

// ObserveHolder records who held lock when the store's clock showed storeNow, in milliseconds. The
// time between a release and the next grant is attributed to the earlier holder.
func (r *Recorder) ObserveHolder(lock Lock, holder command.Holder, storeNow int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[lock]
	if q == nil || q.hasSeenLater(holder, storeNow) {
		return
	}
	now := r.now()
	if q.holder == nil || q.holder.Client.Route != holder.Client.Route {
		// A shared lock may have been granted long before its holder became the obstacle.
		age := time.Duration(max(0, storeNow-holder.Since)) * time.Millisecond
		handoff := max(now-age, q.seenAt)
		for w := range q.waits {
			w.detach(handoff)
		}
		for w := range q.waits {
			w.attach(holder.Client.Route)
		}
	}
	q.holder = &holder
	q.seenAt = now
	q.seenAtStore = storeNow
}

// hasSeenLater reports whether an observation was overtaken on its way from the store.
func (q *queue) hasSeenLater(holder command.Holder, storeNow int64) bool {
	return q.holder != nil &&
		cmp.Or(cmp.Compare(storeNow, q.seenAtStore), cmp.Compare(holder.FencingToken, q.holder.FencingToken)) < 0
}

// attach attributes the further wait to the named route.
func (w *Wait) attach(holder string) {
	w.current = w.ensureShare(holder)
	blocked := w.recorder.blocked
	blocked[w.current.holder]++
	w.current.maxBlocked = max(w.current.maxBlocked, blocked[w.current.holder])
}

func (w *Wait) ensureShare(holder string) *share {
	for _, s := range w.shares {
		if s.holder.Name == holder {
			return s
		}
	}
	if len(w.shares) >= maxShares && holder != Other {
		return w.ensureShare(Other)
	}
	s := &share{holder: w.route.named(holder)}
	w.shares = append(w.shares, s)
	return s
}

// detach attributes the wait until the given time to the present holder.
func (w *Wait) detach(until time.Duration) {
	waited := max(0, until-w.since)
	w.since += waited
	if w.current == nil {
		return
	}
	w.current.waited += waited
	blocked := w.recorder.blocked
	blocked[w.current.holder]--
	if blocked[w.current.holder] == 0 {
		delete(blocked, w.current.holder)
	}
	w.current = nil
}

// End records the wait. It returns the route that held the lock for most of it, or "" if unknown.
func (w *Wait) End(succeeded bool) (blockedBy string) {
	r := w.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	w.detach(r.now())
	q := r.queues[w.lock]
	delete(q.waits, w)
	if len(q.waits) == 0 {
		delete(r.queues, w.lock)
	}
	shares := slices.DeleteFunc(w.shares, func(s *share) bool { return s.waited == 0 })
	if len(shares) == 0 {
		return ""
	}
	pairs := &r.currentBucket(w.route.Tenant).blocking
	for _, s := range shares {
		blocking := Blocking{Waited: s.waited, Waits: 1, MaxBlocked: s.maxBlocked}
		if !succeeded {
			blocking.Failed = 1
		}
		pairs.ensureEntry(Pair{Holder: s.holder, Waiter: w.route.Name}).add(blocking)
	}
	return slices.MaxFunc(shares, func(a, b *share) int { return cmp.Compare(a.waited, b.waited) }).holder.Name
}
