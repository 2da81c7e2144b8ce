package cluster

import (
	"context"
	"errors"
	"hash/fnv"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// minRerouteAge is how long an attempt waits for a former leader. After a transfer its response is
// on the way, and tells more than a retry could. After a failure, any attempt that the leader has
// accepted under its lease is older than this by the time that another is elected.
const minRerouteAge = 300 * time.Millisecond

var errLeaderChanged = errors.New("another server has become the leader")

// attemptTracker holds what a node knows about its attempts. It is safe for concurrent use.
type attemptTracker struct {
	nodeSender   uint64 // see senderID
	initialFence int64  // abandons the attempts of this node's previous process

	mu      sync.Mutex
	fences  map[uint64]int64                    // by sender, see command.Attempt; guarded by mu
	pending map[*command.Attempt]pendingAttempt // those that may be rerouted; guarded by mu
}

// pendingAttempt is an attempt that is awaiting its response.
type pendingAttempt struct {
	leader uint64
	cancel context.CancelCauseFunc
}

// senderID identifies the named node on this host.
func senderID(name string) uint64 {
	bootID := clock.ReadHost().BootID
	if bootID == "" { // uptimes cannot be compared
		return rand.Uint64()
	}
	hash := fnv.New64a()
	hash.Write([]byte(bootID + name))
	return hash.Sum64()
}

// senderOf returns the command.Attempt.Sender for a tenant's requests. A fence also rejects the older
// attempts that are still wanted, so a tenant that keeps abandoning attempts would starve the writes of
// every tenant that shared it. Tenants have no keys in common, so their attempts need no common order.
func (t *attemptTracker) senderOf(tenant string) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(tenant))
	return t.nodeSender ^ hash.Sum64()
}

// groupsOf returns a bitmap of the groups on which c acts.
func groupsOf(c command.Command) (groups uint64) {
	if c.Op().SingleKey() {
		return 1 << membership.GroupOfKey(c.Head().Key)
	}
	for shard := range command.ShardsOf(c).All() {
		groups |= 1 << membership.GroupOf(shard)
	}
	return groups
}

// newAttempt returns a tenant's attempt for the current leaders of a bitmap of groups.
func (ex *Executor) newAttempt(tenant string, groups uint64, deadline time.Time) *command.Attempt {
	t := &ex.attempts
	sender := t.senderOf(tenant)
	t.mu.Lock()
	fence := max(t.initialFence, t.fences[sender])
	t.mu.Unlock()
	attempt := &command.Attempt{Sender: sender, Number: max(ex.runtime.Uptime(), fence), Fence: fence}
	for ; groups != 0; groups &= groups - 1 {
		group := bits.TrailingZeros64(groups)
		// The group's clock is read first, so that a stall cannot extend the deadline.
		groupDeadline := ex.routes.Time(group) + deadline.Sub(ex.runtime.Now()).Milliseconds()
		attempt.Targets = append(attempt.Targets,
			command.AttemptTarget{Group: group, Term: ex.routes.Term(group), Deadline: groupDeadline})
	}
	return attempt
}

// abandon makes every later attempt of its sender tell its leader to reject this one.
func (t *attemptTracker) abandon(attempt *command.Attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fences[attempt.Sender] = max(t.fences[attempt.Sender], attempt.Number+1)
}

func (t *attemptTracker) track(attempt *command.Attempt, pending pendingAttempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending == nil {
		t.pending = make(map[*command.Attempt]pendingAttempt)
	}
	t.pending[attempt] = pending
}

func (t *attemptTracker) untrack(attempt *command.Attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.pending, attempt)
}

// Reroute retries the requests that are waiting for a server that is no longer their leader.
func (ex *Executor) Reroute() {
	now := ex.runtime.Uptime()
	t := &ex.attempts
	t.mu.Lock()
	defer t.mu.Unlock()
	for attempt, pending := range t.pending {
		hasMoved := func(target command.AttemptTarget) bool { return ex.routes.Route(target.Group).Leader != pending.leader }
		if now-attempt.Number >= minRerouteAge.Milliseconds() && slices.ContainsFunc(attempt.Targets, hasMoved) {
			pending.cancel(errLeaderChanged)
		}
	}
}
