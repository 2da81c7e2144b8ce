package replica

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

var simKeyspace = command.Keyspace{Tenant: "t"}

// sendRequest models one attempt by the Executor to run c on the last known leader.
func (node *simNode) sendRequest(c command.Command, done func(command.Result, error)) {
	sim := node.sim
	leader, hop := node.route(c)
	if leader == nil {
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
	timeout := int64(10_000) // clients have a longer timeout than forwarding nodes
	if node != leader {
		timeout = 2500
		size := len(command.AppendRequest(nil, c))
		node.traffic += size
		leader.traffic += size
	}
	sim.schedule(timeout, func() { once(command.Result{}, errResponseLost) })
	reply := func(r command.Result, err error) {
		if node == leader {
			once(r, err)
			return
		}
		sim.schedule(sim.random.Int64N(sim.maxDelay)+sim.random.Int64N(sim.maxResponseDelay)+1, func() {
			if !sim.isBlocked(leader, hop) && !sim.isBlocked(hop, node) {
				once(r, err)
			}
		})
	}
	incarnation := leader.incarnation
	sim.schedule(sim.random.Int64N(sim.maxDelay), func() { leader.serve(incarnation, c, reply) })
}

var errResponseLost = fmt.Errorf("response lost: %w", command.ErrOutcomeUnknown)

// route returns the leader for c and the first hop toward it, or nil if c cannot be sent.
func (node *simNode) route(c command.Command) (leader, hop *simNode) {
	sim := node.sim
	if node.routes == nil {
		return nil, nil
	}
	var route routing.Route
	for shard := range command.ShardsOf(c).All() {
		route = node.routes.Route(membership.GroupOf(shard))
		break
	}
	leader = sim.nodeByID(route.Leader)
	if leader == nil || route.NoQuorum || leader.engine == nil {
		return nil, nil
	}
	if leader == node {
		return leader, leader
	}
	hop = sim.nodeByID(node.routes.NextHop(leader.id))
	if hop.engine == nil || sim.isBlocked(node, hop) || sim.isBlocked(hop, leader) {
		return nil, nil
	}
	return leader, hop
}

// serve executes c once the node is not paused, and replies when the response is safe to send.
func (node *simNode) serve(incarnation int, c command.Command, reply func(command.Result, error)) {
	if node.engine == nil || node.incarnation != incarnation {
		return
	}
	if node.sim.now < node.pausedUntil {
		node.sim.schedule(node.pausedUntil-node.sim.now, func() { node.serve(incarnation, c, reply) })
		return
	}
	e := node.engine
	node.runWithRandomStall(func() {
		r, future, err := e.Execute(c)
		switch {
		case node.engine != e:
		case err != nil || future == nil:
			reply(r, err)
		default:
			node.awaitFuture(incarnation, future, node.sim.now+RequestTimeout.Milliseconds(), func(err error) {
				reply(r, classifyCommitError(c, r, err))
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

func (node *simNode) awaitFuture(incarnation int, future *Future, until int64, done func(error)) {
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

// sendExactlyOnce models the Executor's retries of a command that has a request ID.
func (node *simNode) sendExactlyOnce(c command.Command, client, seq uint64, done func(command.Result, error)) {
	sim := node.sim
	deadline := sim.now + RequestTimeout.Milliseconds()
	var attempt func(unknownErr error)
	attempt = func(unknownErr error) {
		sent := command.Clone(c) // a delayed attempt must not overwrite the response
		sent.Head().RequestID = command.RequestID{Client: client, Seq: seq}
		if sim.retryWithNewID && unknownErr != nil {
			sent.Head().RequestID.Client = sim.random.Uint64()
		}
		node.sendRequest(sent, func(r command.Result, err error) {
			if errors.Is(err, command.ErrOutcomeUnknown) {
				unknownErr = err
			}
			switch {
			case err == nil:
				if unknownErr != nil {
					sim.eventCounts[eventResolvedRetry]++
				}
				done(command.DecodeResponse(command.AppendResponse(nil, sent, r), c))
			case sim.now < deadline:
				sim.schedule(20, func() { attempt(unknownErr) })
			default:
				done(r, cmp.Or(unknownErr, err))
			}
		})
	}
	attempt(nil)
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
	c.node.sendWithRetry(open, 50, func(_ command.Result, err error) {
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
	c.node.sendWithRetry(open, 50,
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
	attempt.wrote = attempt.read + 1
	c.node.sendWithRetry(&command.SessionCommit{
		Header:    command.ForKey(simKeyspace, []byte(c.key.name)),
		Guard:     command.Guard{Token: token, FencingToken: attempt.fencingToken},
		Value:     []byte(strconv.Itoa(attempt.wrote)),
		TTLMillis: 3_600_000,
		Release:   true,
	}, 50, func(r command.Result, err error) {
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
	}, 50, func(r command.Result, err error) {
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
			}, 50, func(command.Result, error) {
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
	node.sendWithRetry(c, 50, func(_ command.Result, err error) {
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
		case err != nil || !r.Applied:
		case node.sim.random.IntN(2) == 0:
			w.wantExists[string(key)] = true
		default:
			node.sim.schedule(node.sim.random.Int64N(3000), func() {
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

func (w *counterWorkload) startClient(node *simNode) {
	client := node.sim.random.Uint64()
	key := fmt.Append(nil, "counter", client)
	node.sim.mustExecute(node, &command.Set{Header: command.ForKey(simKeyspace, key), Value: []byte("0"), If: command.IfAbsent})
	var seq uint64
	var lowest, highest int64 // the range of the counter, given the requests with an unknown outcome
	var increment func()
	increment = func() {
		if *w.stopped {
			return
		}
		seq++
		c := &command.Incr{Header: command.ForKey(simKeyspace, key), Delta: 1, MustExist: true} // waits for a quorum
		node.sendExactlyOnce(c, client, seq, func(_ command.Result, err error) {
			switch got := c.Response.Number; {
			case errors.Is(err, command.ErrOutcomeUnknown):
				highest++
			case err != nil:
			case got <= lowest || got > highest+1:
				w.violations = append(w.violations,
					fmt.Sprintf("%d: %s was incremented to %d from between %d and %d", node.sim.now, key, got, lowest, highest))
				return
			default:
				lowest, highest = got, got
			}
			node.sim.schedule(node.sim.thinkTime(100), increment)
		})
	}
	increment()
}
