package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

var simKeyspace = command.Keyspace{Tenant: "t"}

// lockAttempt records one critical section, in which a client increments a counter, or one unlocked
// read.
type lockAttempt struct {
	calledAt, grantedAt, releasedAt, finishedAt int64 // ms
	fencingToken                                uint64
	read, wrote                                 int
	stored, unknown, readOnly                   bool
}

// lockHistory records the attempts on a session or on a SET NX lock.
type lockHistory struct {
	name     string
	attempts []*lockAttempt
	nx       bool
}

const simLease = 3000 // ms

// lockClient repeatedly locks one key through one node.
type lockClient struct {
	node     *simNode
	key      *lockHistory
	attempts int
	stopped  *bool
}

func (c *lockClient) scheduleAttempt() {
	sim := c.node.sim
	if *c.stopped {
		return
	}
	sim.schedule(sim.thinkTime(150), func() {
		c.attempts++
		token := []byte(fmt.Sprintf("%d-%s-%d-%d", c.node.index, c.key.name, c.attempts, sim.now))
		switch {
		case c.key.nx:
			c.acquireWithSetNX(token)
		case sim.random.IntN(3) == 0:
			c.readSession()
		default:
			c.openSession(token)
		}
	})
}

func (c *lockClient) openSession(token []byte) {
	sim := c.node.sim
	attempt := &lockAttempt{calledAt: sim.now}
	open := &command.SessionOpen{
		Header: command.ForKey(simKeyspace, []byte(c.key.name)),
		Claim:  command.Claim{Token: token, Lease: simLease * time.Millisecond},
	}
	c.node.sendWithRetry(open, 1500, func(_ command.Result, err error) {
		if err != nil || !open.Response.Locked {
			c.scheduleAttempt()
			return
		}
		c.key.attempts = append(c.key.attempts, attempt)
		attempt.grantedAt = sim.now
		attempt.fencingToken = open.Response.FencingToken
		attempt.read, _ = strconv.Atoi(string(open.Response.Value))
		sim.schedule(sim.random.Int64N(20), func() { c.commitSession(attempt, token) })
	})
}

// readSession reads the session without locking it.
func (c *lockClient) readSession() {
	sim := c.node.sim
	attempt := &lockAttempt{calledAt: sim.now, readOnly: true}
	open := &command.SessionOpen{Header: command.ForKey(simKeyspace, []byte(c.key.name))}
	c.node.sendWithRetry(open, 1500,
		func(_ command.Result, err error) {
			if err == nil {
				attempt.grantedAt = sim.now
				attempt.read, _ = strconv.Atoi(string(open.Response.Value))
				c.key.attempts = append(c.key.attempts, attempt)
			}
			c.scheduleAttempt()
		})
}

func (c *lockClient) commitSession(attempt *lockAttempt, token []byte) {
	sim := c.node.sim
	attempt.releasedAt = sim.now
	commit := &command.SessionCommit{
		Header:    command.ForKey(simKeyspace, []byte(c.key.name)),
		Guard:     command.Guard{Token: token, FencingToken: attempt.fencingToken},
		TTLMillis: 3_600_000,
		Release:   true,
	}
	if isView := sim.random.IntN(3) == 0; isView {
		commit.Touch = true
		commit.Background = true
		c.node.sendWithRetry(commit, 1500, func(command.Result, error) { c.scheduleAttempt() })
		return
	}
	attempt.wrote = attempt.read + 1
	commit.Value = []byte(strconv.Itoa(attempt.wrote))
	c.node.sendWithRetry(commit, 1500, func(r command.Result, err error) {
		attempt.finishedAt = sim.now
		attempt.stored = err == nil && r.Status == command.OK
		attempt.unknown = errors.Is(err, command.ErrOutcomeUnknown)
		c.scheduleAttempt()
	})
}

// acquireWithSetNX locks as Redis clients do: SET NX with a token, released by DELIFEQ.
func (c *lockClient) acquireWithSetNX(token []byte) {
	sim := c.node.sim
	attempt := &lockAttempt{calledAt: sim.now}
	c.node.sendWithRetry(&command.Set{
		Header: command.ForKey(simKeyspace, []byte(c.key.name)),
		Expiry: command.Expiry{TTLMillis: simLease},
		Value:  token,
		If:     command.IfAbsent,
	}, 1500, func(r command.Result, err error) {
		if err != nil || !r.Applied {
			c.scheduleAttempt()
			return
		}
		c.key.attempts = append(c.key.attempts, attempt)
		attempt.grantedAt = sim.now
		sim.schedule(sim.random.Int64N(40), func() {
			attempt.releasedAt = sim.now
			c.node.sendWithRetry(&command.Delete{
				Header: command.ForKey(simKeyspace, []byte(c.key.name)), If: command.IfEqual,
				Expected: token,
			}, 1500, func(command.Result, error) {
				c.scheduleAttempt()
			})
		})
	})
}

// verify checks mutual exclusion, fencing token order and durability. final is the counter's value
// at the end of the history.
func (h *lockHistory) verify(final int) (violations []string) {
	fail := func(format string, args ...any) {
		violations = append(violations, h.name+": "+fmt.Sprintf(format, args...))
	}
	byGrant := slices.Clone(h.attempts)
	slices.SortFunc(byGrant, func(a, b *lockAttempt) int { return cmp.Compare(a.grantedAt, b.grantedAt) })
	until := func(a *lockAttempt) int64 {
		end := a.calledAt + simLease - simLease/20 // allows for clock slewing
		if a.releasedAt > 0 {
			end = min(end, a.releasedAt)
		}
		return end
	}
	for i := 1; i < len(byGrant); i++ {
		for j := max(0, i-5); j < i; j++ {
			if a, b := byGrant[j], byGrant[i]; !a.readOnly && !b.readOnly && b.grantedAt < min(until(a), until(b)) {
				fail("mutual exclusion violated: %+v and %+v", *a, *b)
			}
		}
	}
	if h.nx {
		return violations
	}
	for _, b := range byGrant {
		for _, a := range byGrant {
			if a.grantedAt < b.calledAt && a.fencingToken >= b.fencingToken && !a.readOnly && !b.readOnly {
				fail("fencing token did not increase: %+v and %+v", *a, *b)
			}
			if a.stored && a.finishedAt < b.calledAt && b.read < a.wrote {
				fail("acknowledged write lost: %+v, then %+v", *a, *b)
			}
		}
		if b.stored && final < b.wrote {
			fail("acknowledged write lost: %+v, final value %d", *b, final)
		}
	}
	return violations
}

// keysInGroup returns n keys that hash to the group.
func keysInGroup(group, n int) (keys [][]byte) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Append(nil, "k", i); membership.GroupOfKey(key) == group {
			keys = append(keys, key)
		}
	}
	return keys
}

// atomicityWorkload sets, flushes and renames a pair of keys in one group, and verifies that no
// read observes a partially applied command.
type atomicityWorkload struct {
	keys       [][]byte
	stopped    *bool
	violations []string
}

var (
	flushedKeyspace = command.Keyspace{Tenant: "t", Bucket: "flushed"}
	renamedKeyspace = command.Keyspace{Tenant: "t", Bucket: "renamed"}
)

// newBatch returns an atomic batch that applies op to both keys.
func (w *atomicityWorkload) newBatch(
	op command.Op, keyspace command.Keyspace, value []byte,
) *command.Batch {
	c := &command.Batch{Header: command.ForKey(keyspace, w.keys[0]), Atomic: true}
	for _, key := range w.keys {
		c.Commands = append(c.Commands, commandtest.New(op, commandtest.Args{
			"Keyspace": keyspace, "Key": key, "Value": value,
		}))
	}
	return c
}

func (w *atomicityWorkload) runClient(node *simNode) {
	sim := node.sim
	if *w.stopped {
		return
	}
	var c command.Command = w.newBatch(command.OpSet, flushedKeyspace, fmt.Append(nil, sim.now))
	isAtomic := func() bool { return true }
	switch n := sim.random.IntN(7); n {
	case 0, 1:
		c = &command.Rename{Header: command.ForKey(renamedKeyspace, w.keys[n]), NewKey: w.keys[1-n]}
	case 2:
		c = &command.Flush{
			Header: command.Header{
				Keyspace: flushedKeyspace, Key: w.keys[0], ShardFilter: new(command.ShardsOf(c)),
			},
		}
	case 3:
		read := w.newBatch(command.OpGet, flushedKeyspace, nil)
		c = read
		isAtomic = func() bool { return commandtest.Value(read.Commands[0]) == commandtest.Value(read.Commands[1]) }
	case 4:
		read := w.newBatch(command.OpGet, renamedKeyspace, nil)
		c = read
		isAtomic = func() bool { return read.Response.Results[0].Found != read.Response.Results[1].Found }
	}
	node.sendWithRetry(c, 1500, func(_ command.Result, err error) {
		if err == nil && !isAtomic() {
			w.violations = append(w.violations,
				fmt.Sprintf("%d: partially applied command observed in bucket %s", sim.now, c.Head().Keyspace.Bucket))
		}
		sim.schedule(sim.thinkTime(300), func() { w.runClient(node) })
	})
}

// durabilityWorkload writes each key only once and deletes some, so that no later write can mask a
// lost one.
type durabilityWorkload struct {
	written    int
	wantExists map[string]bool // according to acknowledged writes
	stopped    *bool
}

func (w *durabilityWorkload) runClient(node *simNode) {
	if *w.stopped {
		return
	}
	w.written++
	key := fmt.Append(nil, "once", w.written)
	node.sendWithRetry(&command.Set{
		Header: command.ForKey(simKeyspace, key), If: command.IfAbsent,
	}, 0, func(r command.Result, err error) {
		switch {
		case errors.Is(err, command.ErrOutcomeUnknown): // a read through the same node settles it
			get := &command.Get{Header: command.ForKey(simKeyspace, key)}
			node.sendWithRetry(get, 5000, func(r command.Result, err error) {
				if err == nil {
					w.wantExists[string(key)] = r.Found
				}
			})
		case err != nil || !r.Applied:
		case node.sim.random.IntN(2) == 0:
			w.wantExists[string(key)] = true
		default:
			node.sim.schedule(node.sim.random.Int64N(3000), func() {
				if *w.stopped {
					return
				}
				node.sim.randomNode().sendRequest(&command.Delete{
					Header: command.ForKey(simKeyspace, key),
				}, func(_ command.Result, err error) {
					if err == nil {
						w.wantExists[string(key)] = false
					}
				})
			})
		}
	})
	node.sim.schedule(node.sim.thinkTime(60), func() { w.runClient(node) })
}

// verify checks every key on every replica of its group.
func (w *durabilityWorkload) verify(sim *simulation) (violations []string) {
	for name, exists := range w.wantExists {
		key := []byte(name)
		n := membership.GroupOfKey(key)
		for _, node := range sim.nodes {
			if node.engine != nil && node.engine.groups[n].isConfigured() &&
				node.store.Apply(&command.Get{
					Header: command.ForKey(simKeyspace, key),
				}).Found != exists {
				violations = append(violations,
					fmt.Sprintf("node %d lost a write to %s in group %d", node.index, key, n))
			}
		}
	}
	return violations
}

// counterWorkload verifies that retried increments take effect exactly once. Each client has its own
// counter, so it knows which value to expect.
type counterWorkload struct {
	stopped    *bool
	violations []string
}

// startClient increments some counters together. Several make a batch that is split among leaders.
func (w *counterWorkload) startClient(node *simNode, counters int) {
	sim := node.sim
	headers := make([]command.Header, counters)
	for i := range headers {
		headers[i] = command.ForKey(simKeyspace, fmt.Append(nil, "counter", sim.random.Uint64()))
		sim.mustExecute(node, &command.Set{Header: headers[i], Value: []byte("0"), If: command.IfAbsent})
	}
	// The range of each counter, given the requests with an unknown outcome.
	lowest, highest := make([]int64, counters), make([]int64, counters)
	var increment func()
	increment = func() {
		if *w.stopped {
			return
		}
		batch := &command.Batch{Header: command.Header{Keyspace: simKeyspace}}
		for _, header := range headers {
			batch.Commands = append(batch.Commands, &command.Incr{Header: header, Delta: 1, MustExist: true})
		}
		var c command.Command = batch
		if counters == 1 {
			c = batch.Commands[0]
		}
		node.sendRequest(c, func(_ command.Result, batchErr error) {
			for i, member := range batch.Commands {
				err := batchErr
				if batch.Response.Errors != nil {
					err = batch.Response.Errors[i]
				}
				switch got := member.(*command.Incr).Response.Number; {
				case errors.Is(err, command.ErrOutcomeUnknown):
					highest[i]++
				case err != nil:
				case got <= lowest[i] || got > highest[i]+1:
					w.violations = append(w.violations, fmt.Sprintf("%d: %s was incremented to %d from between %d and %d",
						sim.now, headers[i].Key, got, lowest[i], highest[i]))
					return
				default:
					lowest[i], highest[i] = got, got
				}
			}
			sim.schedule(sim.thinkTime(100*int64(counters)), increment)
		})
	}
	increment()
}

// orderWorkload verifies that no attempt takes effect after a later request of its client. Each
// client acquires and releases a lock of its own, always with the same token, and inspects it.
type orderWorkload struct {
	stopped    *bool
	violations []string
}

type lockState string

const (
	lockHeld    lockState = "held"
	lockFree    lockState = "free"
	lockUnknown lockState = "unknown" // until the client inspects it
)

func (w *orderWorkload) runClient(node *simNode, name []byte, state lockState) {
	sim := node.sim
	if *w.stopped {
		return
	}
	header, token := command.ForKey(simKeyspace, name), []byte("token")
	var c command.Command = &command.LockInspect{Header: header}
	next := state
	switch mutates := sim.random.IntN(2) == 0; {
	case mutates && state == lockHeld:
		c, next = &command.LockRelease{Header: header, Token: token}, lockFree
	case mutates:
		c, next = &command.LockAcquire{Header: header, Claim: command.Claim{Token: token, Lease: time.Hour}}, lockHeld
	}
	node.sendRequest(c, func(r command.Result, err error) {
		isRead := c.Op() == command.OpLockInspect
		switch {
		case errors.Is(err, command.ErrOutcomeUnknown) && !isRead:
			next = lockUnknown
		case err != nil:
			next = state
		case isRead && r.Found:
			next = lockHeld
		case isRead:
			next = lockFree
		}
		if isRead && state != lockUnknown && next != state {
			w.violations = append(w.violations, fmt.Sprintf("%d: %s was %s, and is now %s", sim.now, name, state, next))
		}
		sim.schedule(sim.thinkTime(100), func() { w.runClient(node, name, next) })
	})
}
