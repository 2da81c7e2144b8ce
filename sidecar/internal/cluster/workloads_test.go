package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

var simSpace = command.Keyspace{Tenant: "t"}

// sendRequest models one attempt by the Executor to run c on the last known leader.
func (node *simNode) sendRequest(c command.Command, done func(command.Result, error)) {
	sim := node.sim
	lost := fmt.Errorf("response lost: %w", command.ErrOutcomeUnknown)
	if node.engine == nil {
		sim.schedule(1, func() { done(command.Result{}, command.ErrUnavailable) })
		return
	}
	n := node.engine.groupsOf(c, nil)[0].index
	leader := sim.nodeByID(node.engine.routes[n].Load().leader)
	if leader == nil || leader.engine == nil || sim.blockedLinks[[2]int{node.index, leader.index}] {
		sim.schedule(10, func() { done(command.Result{}, command.ErrUnavailable) })
		return
	}
	completed := false
	once := func(r command.Result, err error) {
		if !completed {
			completed = true
			done(r, err)
		}
	}
	if node == leader { // clients have a longer timeout than forwarding nodes
		sim.schedule(10_000, func() { once(command.Result{}, lost) })
	} else {
		size := len(command.AppendRequest(nil, c))
		node.traffic += size
		leader.traffic += size
		sim.schedule(2500, func() { once(command.Result{}, lost) })
	}
	reply := func(r command.Result, rcpt *receipt, err error) {
		if node == leader {
			once(r, err)
			return
		}
		incarnation := node.incarnation
		sim.schedule(sim.random.Int64N(sim.maxDelay)+sim.random.Int64N(sim.maxResponseDelay)+1, func() {
			switch {
			case sim.blockedLinks[[2]int{leader.index, node.index}]:
			case err != nil || rcpt == nil:
				once(r, err)
			case node.engine != nil && node.incarnation == incarnation:
				node.awaitFuture(incarnation, node.engine.watchReceipt(*rcpt), sim.now+2500, func(err error) {
					once(r, classifyCommitError(c, r, err))
				})
			}
		})
	}
	incarnation := leader.incarnation
	sim.schedule(sim.random.Int64N(sim.maxDelay), func() { leader.serve(incarnation, node, c, reply) })
}

// serve executes c once the node is not paused, and replies when the response is safe to send.
func (node *simNode) serve(
	incarnation int, requester *simNode, c command.Command, reply func(command.Result, *receipt, error),
) {
	if node.engine == nil || node.incarnation != incarnation {
		return
	}
	if node.sim.now < node.pausedUntil {
		node.sim.schedule(node.pausedUntil-node.sim.now, func() { node.serve(incarnation, requester, c, reply) })
		return
	}
	e := node.engine
	node.runWithRandomStall(func() {
		r, future, err := e.executeCommand(c, requester.id)
		if node.engine != e {
			return
		}
		if err != nil || future == nil {
			reply(r, nil, err)
		} else if rcpt, ok := e.issueReceipt(requester.id, future); ok {
			node.sim.receipts++
			reply(r, &rcpt, nil)
		} else {
			node.awaitFuture(incarnation, future, node.sim.now+requestTimeout.Milliseconds(), func(err error) {
				reply(r, nil, classifyCommitError(c, r, err))
			})
		}
	})
}

// runWithRandomStall runs a command. If stalls are enabled, it occasionally suspends the command
// just before or after the store applies it, like a descheduled thread.
func (node *simNode) runWithRandomStall(command func()) {
	sim := node.sim
	e := node.engine
	if !sim.stalls || sim.random.IntN(60) != 0 {
		command()
		return
	}
	skip := sim.random.IntN(2)
	resume, _ := iter.Pull(func(pause func(struct{}) bool) {
		e.cfg.failpoints.stall = func() {
			skip--
			if skip < 0 {
				sim.eventCounts["command stall"]++
				pause(struct{}{})
			}
		}
		command()
	})
	resume()
	e.cfg.failpoints.stall = nil
	sim.schedule(sim.random.Int64N(5000), func() {
		if node.engine != e { // the node was killed, so keep its event loop from running
			e.inbox.running = true
		}
		resume()
	})
}

func (node *simNode) awaitFuture(incarnation int, future *commitFuture, until int64, done func(error)) {
	if node.engine == nil || node.incarnation != incarnation {
		return
	}
	select {
	case <-future.done:
		done(future.result())
		return
	default:
	}
	if node.sim.now >= until {
		done(errQuorumTimeout)
		return
	}
	node.sim.schedule(max(1, node.pausedUntil-node.sim.now), func() {
		node.awaitFuture(incarnation, future, until, done)
	})
}

// sendWithRetry retries c for as long as it is known not to have been executed.
func (node *simNode) sendWithRetry(c command.Command, retries int, done func(command.Result, error)) {
	node.sendRequest(c, func(r command.Result, err error) {
		if err != nil && !errors.Is(err, command.ErrOutcomeUnknown) && retries > 0 {
			node.sim.schedule(20, func() { node.sendWithRetry(c, retries-1, done) })
			return
		}
		done(r, err)
	})
}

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

func (v *lockClient) scheduleAttempt() {
	sim := v.node.sim
	if *v.stopped {
		return
	}
	sim.schedule(sim.random.Int64N(150), func() {
		v.attempts++
		token := []byte(fmt.Sprintf("%d-%s-%d-%d", v.node.index, v.key.name, v.attempts, sim.now))
		switch {
		case v.key.nx:
			v.acquireWithSetNX(token)
		case sim.random.IntN(3) == 0:
			v.readSession()
		default:
			v.openSession(token)
		}
	})
}

func (v *lockClient) openSession(token []byte) {
	sim := v.node.sim
	attempt := &lockAttempt{calledAt: sim.now}
	open := &command.SessionOpen{
		Header: command.ForKey(simSpace, []byte(v.key.name)),
		Claim:  command.Claim{Token: token, Lease: simLease * time.Millisecond},
	}
	v.node.sendWithRetry(open, 50, func(_ command.Result, err error) {
		if err != nil || !open.Response.Locked {
			v.scheduleAttempt()
			return
		}
		v.key.attempts = append(v.key.attempts, attempt)
		attempt.grantedAt = sim.now
		attempt.fencingToken = open.Response.FencingToken
		attempt.read, _ = strconv.Atoi(string(open.Response.Value))
		sim.schedule(sim.random.Int64N(20), func() { v.commitSession(attempt, token) })
	})
}

// readSession reads the session without locking it.
func (v *lockClient) readSession() {
	sim := v.node.sim
	attempt := &lockAttempt{calledAt: sim.now, readOnly: true}
	open := &command.SessionOpen{Header: command.ForKey(simSpace, []byte(v.key.name))}
	v.node.sendWithRetry(open, 50,
		func(_ command.Result, err error) {
			if err == nil {
				attempt.grantedAt = sim.now
				attempt.read, _ = strconv.Atoi(string(open.Response.Value))
				v.key.attempts = append(v.key.attempts, attempt)
			}
			v.scheduleAttempt()
		})
}

func (v *lockClient) commitSession(attempt *lockAttempt, token []byte) {
	sim := v.node.sim
	attempt.releasedAt = sim.now
	attempt.wrote = attempt.read + 1
	v.node.sendWithRetry(&command.SessionCommit{
		Header:    command.ForKey(simSpace, []byte(v.key.name)),
		Guard:     command.Guard{Token: token, FencingToken: attempt.fencingToken},
		Value:     []byte(strconv.Itoa(attempt.wrote)),
		TTLMillis: 3_600_000,
		Release:   true,
	}, 50, func(r command.Result, err error) {
		attempt.finishedAt = sim.now
		attempt.stored = err == nil && r.Status == command.OK
		attempt.unknown = errors.Is(err, command.ErrOutcomeUnknown)
		v.scheduleAttempt()
	})
}

// acquireWithSetNX locks as Redis clients do: SET NX with a token, released by DELIFEQ.
func (v *lockClient) acquireWithSetNX(token []byte) {
	sim := v.node.sim
	attempt := &lockAttempt{calledAt: sim.now}
	v.node.sendWithRetry(&command.Set{
		Header: command.ForKey(simSpace, []byte(v.key.name)),
		Expiry: command.Expiry{TTLMillis: simLease},
		Value:  token,
		If:     command.IfAbsent,
	}, 50, func(r command.Result, err error) {
		if err != nil || !r.Applied {
			v.scheduleAttempt()
			return
		}
		v.key.attempts = append(v.key.attempts, attempt)
		attempt.grantedAt = sim.now
		sim.schedule(sim.random.Int64N(40), func() {
			attempt.releasedAt = sim.now
			v.node.sendWithRetry(&command.Delete{
				Header: command.ForKey(simSpace, []byte(v.key.name)), If: command.IfEqual, Expected: token,
			}, 50, func(command.Result, error) {
				v.scheduleAttempt()
			})
		})
	})
}

// verify checks mutual exclusion, fencing token order and durability. final is the counter's value
// at the end of the history.
func (k *lockHistory) verify(final int) (violations []string) {
	fail := func(format string, args ...any) {
		violations = append(violations, k.name+": "+fmt.Sprintf(format, args...))
	}
	byGrant := slices.Clone(k.attempts)
	slices.SortFunc(byGrant, func(a, b *lockAttempt) int { return cmp.Compare(a.grantedAt, b.grantedAt) })
	until := func(v *lockAttempt) int64 {
		end := v.calledAt + simLease - simLease/20 // allows for clock slewing
		if v.releasedAt > 0 {
			end = min(end, v.releasedAt)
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
	if k.nx {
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
		if key := fmt.Append(nil, "k", i); groupOf(command.ShardOfKey(key)) == group {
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
	flushedSpace = command.Keyspace{Tenant: "t", Bucket: "flushed"}
	renamedSpace = command.Keyspace{Tenant: "t", Bucket: "renamed"}
)

// newBatch returns an atomic batch that applies op to both keys.
func (p *atomicityWorkload) newBatch(op command.Op, space command.Keyspace, value []byte) *command.Batch {
	c := &command.Batch{Header: command.ForKey(space, p.keys[0]), Atomic: true}
	for _, key := range p.keys {
		c.Commands = append(c.Commands, commandtest.New(op, commandtest.Args{
			"Keyspace": space, "Key": key, "Value": value,
		}))
	}
	return c
}

func (p *atomicityWorkload) runClient(node *simNode) {
	sim := node.sim
	if *p.stopped {
		return
	}
	var c command.Command = p.newBatch(command.OpSet, flushedSpace, fmt.Append(nil, sim.now))
	isAtomic := func() bool { return true }
	switch n := sim.random.IntN(7); n {
	case 0, 1:
		c = &command.Rename{Header: command.ForKey(renamedSpace, p.keys[n]), NewKey: p.keys[1-n]}
	case 2:
		c = &command.Flush{
			Header: command.Header{Keyspace: flushedSpace, Key: p.keys[0], Only: new(command.ShardsOf(c))},
		}
	case 3:
		read := p.newBatch(command.OpGet, flushedSpace, nil)
		c = read
		isAtomic = func() bool { return commandtest.Value(read.Commands[0]) == commandtest.Value(read.Commands[1]) }
	case 4:
		read := p.newBatch(command.OpGet, renamedSpace, nil)
		c = read
		isAtomic = func() bool { return read.Response.Results[0].Found != read.Response.Results[1].Found }
	}
	node.sendWithRetry(c, 50, func(_ command.Result, err error) {
		if err == nil && !isAtomic() {
			p.violations = append(p.violations,
				fmt.Sprintf("%d: partially applied command observed in bucket %s", sim.now, c.Head().Keyspace.Bucket))
		}
		sim.schedule(sim.random.Int64N(300), func() { p.runClient(node) })
	})
}

// durabilityWorkload writes each key only once and deletes some, so that no later write can mask a
// lost one.
type durabilityWorkload struct {
	written    int
	wantExists map[string]bool // according to acknowledged writes
	stopped    *bool
}

func (l *durabilityWorkload) runClient(node *simNode) {
	if *l.stopped {
		return
	}
	l.written++
	key := fmt.Append(nil, "once", l.written)
	node.sendWithRetry(&command.Set{
		Header: command.ForKey(simSpace, key), If: command.IfAbsent,
	}, 0, func(r command.Result, err error) {
		switch {
		case err != nil || !r.Applied:
		case node.sim.random.IntN(2) == 0:
			l.wantExists[string(key)] = true
		default:
			node.sim.schedule(node.sim.random.Int64N(3000), func() {
				node.sim.randomNode().sendRequest(&command.Delete{
					Header: command.ForKey(simSpace, key),
				}, func(_ command.Result, err error) {
					if err == nil {
						l.wantExists[string(key)] = false
					}
				})
			})
		}
	})
	node.sim.schedule(node.sim.random.Int64N(60), func() { l.runClient(node) })
}

// verify checks every key on every replica of its group.
func (l *durabilityWorkload) verify(sim *simulation) (violations []string) {
	for name, exists := range l.wantExists {
		key := []byte(name)
		n := groupOf(command.ShardOfKey(key))
		for _, node := range sim.nodes {
			if node.engine != nil && node.engine.groups[n].isConfigured() &&
				node.store.Apply(&command.Get{Header: command.ForKey(simSpace, key)}).Found != exists {
				violations = append(violations,
					fmt.Sprintf("node %d lost a write to %s in group %d", node.index, key, n))
			}
		}
	}
	return violations
}
