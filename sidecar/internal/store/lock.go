package store

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// lock is a named lock with its holders: one exclusive holder, or several shared ones. A lock
// without holders has no entry.
type lock struct {
	deadline
	space   *space
	key     string
	shared  bool
	charged int64 // estimated memory, as charged

	// The holds are a heap with the soonest end of a lease first. When there are many, a map finds
	// them by token, so the cost of a command does not grow with their number.
	list    []hold
	byToken map[string]int // index in list by token; nil: there are few holds
	cost    int64          // memory of the holds, without list and byToken
}

const (
	// fewHolds is the largest number of holds that are searched one by one.
	fewHolds = 16
	// tokenSlot is the memory of an entry in lock.byToken.
	tokenSlot = 60
	holdSize  = int64(unsafe.Sizeof(hold{}))
)

func (h *hold) end() int64 {
	if h.until == 0 {
		return math.MaxInt64
	}
	return h.until
}

func (l *lock) Len() int           { return len(l.list) }
func (l *lock) Less(i, j int) bool { return l.list[i].end() < l.list[j].end() }

func (l *lock) Swap(i, j int) {
	l.list[i], l.list[j] = l.list[j], l.list[i]
	if l.byToken != nil {
		l.byToken[l.list[i].token], l.byToken[l.list[j].token] = i, j
	}
}

// Push and Pop are required by heap.Interface. add and remove replace them, because they would
// allocate.
func (l *lock) Push(any) { panic("store: use add") }
func (l *lock) Pop() any { panic("store: use remove") }

// find returns the index of the token's hold, or -1.
func (l *lock) find(token []byte) int {
	if l.byToken != nil {
		if i, ok := l.byToken[string(token)]; ok {
			return i
		}
		return -1
	}
	return slices.IndexFunc(l.list, func(h hold) bool { return h.is(token) })
}

// add adds a hold and returns its index.
func (l *lock) add(h hold) int {
	l.list = append(l.list, h)
	l.cost += h.cost(len(l.key))
	last := len(l.list) - 1
	switch {
	case l.byToken != nil:
		l.byToken[h.token] = last
	case last == fewHolds:
		l.byToken = make(map[string]int, 2*fewHolds)
		for i := range l.list {
			l.byToken[l.list[i].token] = i
		}
	}
	heap.Fix(l, last)
	return l.find(bytesOf(h.token))
}

func (l *lock) remove(i int) {
	last := len(l.list) - 1
	if i != last {
		l.Swap(i, last)
	}
	l.cost -= l.list[last].cost(len(l.key))
	delete(l.byToken, l.list[last].token)
	l.list[last] = hold{}
	l.list = l.list[:last]
	if i != last {
		heap.Fix(l, i)
	}
	if cap(l.list) > 4*last && last > 0 { // most holds are gone
		l.list = slices.Clip(slices.Clone(l.list))
	}
	if last <= fewHolds/2 {
		l.byToken = nil
	}
}

// release removes the token's hold and reports whether it had one.
func (l *lock) release(token []byte) bool {
	own := l.find(token)
	if own >= 0 {
		l.remove(own)
	}
	return own >= 0
}

func (l *lock) prune(now int64) {
	for len(l.list) > 0 && !l.list[0].live(now) {
		l.remove(0)
	}
}

func (l *lock) drop(sh *shard) {
	sh.due.schedule(l, 0)
	sh.recharge(&l.charged, 0)
	delete(l.space.locks, l.key)
	sh.locks--
	sh.tidy(l.space)
}

// settleLock updates the time at which the first lease ends, and the memory of the lock. It drops a
// lock without holders.
func (sh *shard) settleLock(l *lock) {
	if len(l.list) == 0 {
		l.drop(sh)
		return
	}
	sh.recharge(&l.charged, lockBase+roundUp(len(l.key))+int64(cap(l.list))*holdSize+int64(len(l.byToken))*tokenSlot+l.cost)
	sh.due.schedule(l, l.list[0].until)
}

// endLock drops a lock because of a command.
func (sh *shard) endLock(l *lock) command.Result {
	sh.note(record{kind: recLockGone, space: l.space.name, key: bytesOf(l.key), stamp: sh.stamp})
	l.drop(sh)
	return command.Result{Applied: true}
}

// record returns the record of a hold that was granted or renewed at now.
func (l *lock) record(one []hold, now int64) record {
	return record{kind: recHold, space: l.space.name, key: bytesOf(l.key), now: now, shared: l.shared, holds: one}
}

// settleHold records and updates the lock after a hold was granted or renewed at now. It returns
// the fencing token.
func (sh *shard) settleHold(l *lock, own int, now int64) uint64 {
	fencingToken := l.list[own].fence
	sh.note(l.record(l.list[own:own+1], now))
	heap.Fix(l, own)
	sh.settleLock(l)
	return fencingToken
}

// lock returns the lock of the command's name if it is held, else nil.
func (sh *shard) lock(c *command.Header) *lock {
	l := sh.knownLock(c)
	if l != nil && l.over(c.Now) {
		l.expire(sh, c.Now)
	}
	if l == nil || len(l.list) == 0 {
		return nil
	}
	return l
}

// knownLock returns the lock of the command's name, even if its leases are over, or nil.
func (sh *shard) knownLock(c *command.Header) *lock {
	if sp := sh.space(c); sp != nil {
		return sp.locks[string(c.Key)]
	}
	return nil
}

func (sh *shard) acquireLock(l *lock, c *command.LockAcquire) command.Result {
	own := -1
	if l != nil {
		own = l.find(c.Token)
	}
	if c.Queued && own < 0 { // the client must wait in a queue, although the lock may be free
		if l == nil {
			return command.Result{Status: command.Busy}
		}
		return l.list[0].busy(&c.Response)
	}
	if other := l.inTheWay(own, c); other >= 0 {
		return l.list[other].busy(&c.Response)
	}
	reacquired := own >= 0
	if !reacquired {
		h := newHold(&c.Claim, c.Now)
		need := holdSize + h.cost(len(c.Key))
		if l == nil {
			need += lockBase + roundUp(len(c.Key))
		}
		if !c.IgnoreLimits && !sh.fits(need) {
			return sh.full(need)
		}
		h.fence = sh.next(c.Now)
		l = sh.makeLock(l, &c.Header)
		own = l.add(h)
	} else { // a retry, or a conversion between shared and exclusive
		l.list[own].until = leaseEnd(c.Now, c.Lease.Milliseconds())
		if l.shared && !c.Shared { // other holders may have got higher fences while it was shared
			l.list[own].fence = sh.next(c.Now)
		}
	}
	l.shared = c.Shared
	c.Response.FencingToken = sh.settleHold(l, own, c.Now)
	c.Response.Reacquired = reacquired
	return command.Result{Applied: true}
}

// makeLock returns l. If l is nil, it makes a lock without holders for the command's name.
func (sh *shard) makeLock(l *lock, c *command.Header) *lock {
	if l == nil {
		sp := sh.makeSpace(c)
		l = &lock{space: sp, key: string(c.Key)}
		sp.locks[l.key] = l
		sh.locks++
	}
	return l
}

// inTheWay returns the index of a hold that blocks the command's token, or -1. If all slots are
// taken, this is the hold whose lease ends first. own is the index of the token's own hold, or -1.
// l may be nil.
func (l *lock) inTheWay(own int, c *command.LockAcquire) int {
	switch {
	case l == nil || own == 0 && len(l.list) == 1:
		return -1
	case c.Shared && l.shared && (own >= 0 || c.MaxHolders == 0 || len(l.list) < c.MaxHolders):
		return -1
	case own == 0:
		return 1
	}
	return 0
}

// renewLock extends the lease of Token's hold. The daemon itself may select the hold by Fence
// instead, because listings have no tokens. Clients must always send a token.
func (sh *shard) renewLock(l *lock, c *command.LockRenew) command.Result {
	if l == nil {
		return command.Refuse(command.NotHolder)
	}
	own := l.find(c.Token)
	if len(c.Token) == 0 {
		own = slices.IndexFunc(l.list, func(h hold) bool { return h.fence == c.FencingToken })
	}
	if own < 0 {
		return command.Refuse(command.NotHolder)
	}
	l.list[own].until = leaseEnd(c.Now, c.Lease.Milliseconds())
	c.Response.FencingToken = sh.settleHold(l, own, c.Now)
	return command.Result{Applied: true}
}

func (sh *shard) releaseLock(l *lock, c *command.LockRelease) command.Result {
	switch {
	case !l.release(c.Token):
		return command.Result{}
	case len(l.list) == 0:
		return sh.endLock(l)
	}
	sh.settleLock(l)
	sh.note(record{kind: recHoldGone, space: l.space.name, key: c.Key, now: c.Now, data: c.Token})
	return command.Result{Applied: true}
}

func (sh *shard) forceLock(l *lock, c *command.LockForceRelease) command.Result {
	if c.FencingToken == 0 {
		return sh.endLock(l)
	}
	i := slices.IndexFunc(l.list, func(h hold) bool { return h.fence == c.FencingToken })
	if i < 0 {
		return command.Result{}
	}
	return sh.releaseLock(l, &command.LockRelease{Header: c.Header, Token: []byte(l.list[i].token)})
}

// maxShown is the largest number of holders that a listing shows for one lock.
const maxShown = 1000

// info describes the lock and at most maxShown of its holders, in the order of their grants.
func (l *lock) info() command.LockInfo {
	i := command.LockInfo{Keyspace: l.space.name, Name: l.key, Shared: l.shared}
	for k := range l.list[:min(len(l.list), maxShown)] {
		i.Holds = append(i.Holds, l.list[k].listed())
	}
	slices.SortFunc(i.Holds, func(a, b command.Hold) int { return cmp.Compare(a.FencingToken, b.FencingToken) })
	return i
}

func (sh *shard) inspectLock(l *lock, c *command.LockInspect) command.Result {
	c.Response.Lock = l.info()
	c.Response.Owned = l.find(c.Token) >= 0
	return command.Result{Found: true}
}
