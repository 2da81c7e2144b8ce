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

// ask sends a command to the leader that the host knows, once, for a client of the host.
func (h *simHost) ask(c command.Command, answer func(command.Result, error)) {
	w := h.w
	lost := fmt.Errorf("lost: %w", command.ErrOutcomeUnknown)
	if h.engine == nil {
		w.at(1, func() { answer(command.Result{}, command.ErrUnavailable) })
		return
	}
	n := h.engine.groupsOf(c, nil)[0].n
	leader := w.host(h.engine.routes[n].Load().host)
	if leader == nil || leader.engine == nil || w.cut[[2]int{h.index, leader.index}] {
		w.at(10, func() { answer(command.Result{}, command.ErrUnavailable) })
		return
	}
	answered := false
	once := func(r command.Result, err error) {
		if !answered {
			answered = true
			answer(r, err)
		}
	}
	if h == leader { // a client waits longer than a host
		w.at(10_000, func() { once(command.Result{}, lost) })
	} else {
		size := len(command.AppendRequest(nil, c))
		h.traffic += size
		leader.traffic += size
		w.at(2500, func() { once(command.Result{}, lost) })
	}
	reply := func(r command.Result, at *receipt, err error) {
		if h == leader {
			once(r, err)
			return
		}
		run := h.run
		w.at(w.random.Int64N(w.delay)+w.random.Int64N(w.late)+1, func() {
			switch {
			case w.cut[[2]int{leader.index, h.index}]:
			case err != nil || at == nil:
				once(r, err)
			case h.engine != nil && h.run == run:
				h.await(run, h.engine.hold(*at), w.now+2500, func(err error) { once(r, outcome(c, r, err)) })
			}
		})
	}
	run := leader.run
	w.at(w.random.Int64N(w.delay), func() { leader.serve(run, h, c, reply) })
}

// serve decides a command when the host is not paused, and answers when the Engine allows it.
func (h *simHost) serve(run int, asker *simHost, c command.Command, reply func(command.Result, *receipt, error)) {
	if h.engine == nil || h.run != run {
		return
	}
	if h.w.now < h.paused {
		h.w.at(h.paused-h.w.now, func() { h.serve(run, asker, c, reply) })
		return
	}
	e := h.engine
	h.mayStall(func() {
		r, t, err := e.decide(c, asker.id)
		if h.engine != e {
			return
		}
		if err != nil || t == nil {
			reply(r, nil, err)
		} else if at, ok := e.receipt(asker.id, t); ok {
			h.w.receipts++
			reply(r, &at, nil)
		} else {
			h.await(run, t, h.w.now+patience.Milliseconds(), func(err error) { reply(r, nil, outcome(c, r, err)) })
		}
	})
}

// mayStall runs a command. In a world with stalls it sometimes pauses before or after the store
// applies it, as a thread can.
func (h *simHost) mayStall(command func()) {
	w, e := h.w, h.engine
	if !w.stalls || w.random.IntN(60) != 0 {
		command()
		return
	}
	skip := w.random.IntN(2)
	resume, _ := iter.Pull(func(pause func(struct{}) bool) {
		e.cfg.faults.stall = func() {
			if skip--; skip < 0 {
				w.struck["pause inside a command"]++
				pause(struct{}{})
			}
		}
		command()
	})
	resume()
	e.cfg.faults.stall = nil
	w.at(w.random.Int64N(5000), func() {
		if h.engine != e { // the rest of the command must have no effect
			e.inbox.working = true
		}
		resume()
	})
}

func (h *simHost) await(run int, t *ticket, until int64, then func(error)) {
	if h.engine == nil || h.run != run {
		return
	}
	select {
	case <-t.done:
		then(t.result())
		return
	default:
	}
	if h.w.now >= until {
		then(errSilent)
		return
	}
	h.w.at(max(1, h.paused-h.w.now), func() { h.await(run, t, until, then) })
}

// persist retries a command that no host decided.
func (h *simHost) persist(c command.Command, tries int, answer func(command.Result, error)) {
	h.ask(c, func(r command.Result, err error) {
		if err != nil && !errors.Is(err, command.ErrOutcomeUnknown) && tries > 0 {
			h.w.at(20, func() { h.persist(c, tries-1, answer) })
			return
		}
		answer(r, err)
	})
}

// simVisit is one use of a lock by a client that increments a counter under it.
type simVisit struct {
	called, granted, storing, over int64 // ms
	fence                          uint64
	read, wrote                    int
	stored, unknown, readOnly      bool
}

// simKey is a session, or a key that is used as a lock by SET NX, with its visits.
type simKey struct {
	name   string
	visits []*simVisit
	nx     bool
}

const simLease = 3000 // ms

// simVisitor is a client that uses a key again and again through one host.
type simVisitor struct {
	h      *simHost
	key    *simKey
	number int
	ends   *bool
}

func (v *simVisitor) come() {
	w := v.h.w
	if *v.ends {
		return
	}
	w.at(w.random.Int64N(150), func() {
		v.number++
		token := []byte(fmt.Sprintf("%d-%s-%d-%d", v.h.index, v.key.name, v.number, w.now))
		switch {
		case v.key.nx:
			v.takeNX(token)
		case w.random.IntN(3) == 0:
			v.look()
		default:
			v.open(token)
		}
	})
}

func (v *simVisitor) open(token []byte) {
	w := v.h.w
	one := &simVisit{called: w.now}
	open := &command.SessionOpen{
		Header: command.ForKey(simSpace, []byte(v.key.name)),
		Claim:  command.Claim{Token: token, Lease: simLease * time.Millisecond},
	}
	v.h.persist(open, 50, func(r command.Result, err error) {
		if err != nil || !open.Response.Locked {
			v.come()
			return
		}
		v.key.visits = append(v.key.visits, one)
		one.granted, one.fence = w.now, open.Response.FencingToken
		one.read, _ = strconv.Atoi(string(open.Response.Value))
		w.at(w.random.Int64N(20), func() { v.commit(one, token) })
	})
}

// look reads the session without its lock.
func (v *simVisitor) look() {
	w := v.h.w
	one := &simVisit{called: w.now, readOnly: true}
	open := &command.SessionOpen{Header: command.ForKey(simSpace, []byte(v.key.name))}
	v.h.persist(open, 50,
		func(r command.Result, err error) {
			if err == nil {
				one.granted = w.now
				one.read, _ = strconv.Atoi(string(open.Response.Value))
				v.key.visits = append(v.key.visits, one)
			}
			v.come()
		})
}

func (v *simVisitor) commit(one *simVisit, token []byte) {
	w := v.h.w
	one.storing, one.wrote = w.now, one.read+1
	v.h.persist(&command.SessionCommit{
		Header:    command.ForKey(simSpace, []byte(v.key.name)),
		Guard:     command.Guard{Token: token, FencingToken: one.fence},
		Value:     []byte(strconv.Itoa(one.wrote)),
		TTLMillis: 3_600_000,
		Release:   true,
	}, 50, func(r command.Result, err error) {
		one.over = w.now
		one.stored = err == nil && r.Status == command.OK
		one.unknown = errors.Is(err, command.ErrOutcomeUnknown)
		v.come()
	})
}

// takeNX takes a lock as Redis clients do: SET NX with a token, and DELIFEQ.
func (v *simVisitor) takeNX(token []byte) {
	w := v.h.w
	one := &simVisit{called: w.now}
	v.h.persist(&command.Set{
		Header: command.ForKey(simSpace, []byte(v.key.name)),
		Expiry: command.Expiry{TTLMillis: simLease},
		Value:  token,
		If:     command.IfAbsent,
	}, 50, func(r command.Result, err error) {
		if err != nil || !r.Applied {
			v.come()
			return
		}
		v.key.visits = append(v.key.visits, one)
		one.granted = w.now
		w.at(w.random.Int64N(40), func() {
			one.storing = w.now
			v.h.persist(&command.Delete{Header: command.ForKey(simSpace, []byte(v.key.name)), If: command.IfEqual, Expected: token}, 50, func(command.Result, error) { v.come() })
		})
	})
}

// judge returns the errors in the history of a key. final is the final count.
func (k *simKey) judge(final int) (wrong []string) {
	fail := func(format string, args ...any) { wrong = append(wrong, k.name+": "+fmt.Sprintf(format, args...)) }
	byGrant := slices.Clone(k.visits)
	slices.SortFunc(byGrant, func(a, b *simVisit) int { return cmp.Compare(a.granted, b.granted) })
	until := func(v *simVisit) int64 {
		end := v.called + simLease - simLease/20 // leaders' clocks may run at other rates
		if v.storing > 0 {
			end = min(end, v.storing)
		}
		return end
	}
	for i := 1; i < len(byGrant); i++ {
		for j := max(0, i-5); j < i; j++ {
			if a, b := byGrant[j], byGrant[i]; !a.readOnly && !b.readOnly && b.granted < min(until(a), until(b)) {
				fail("two hold it: %+v and %+v", *a, *b)
			}
		}
	}
	if k.nx {
		return wrong
	}
	for _, b := range byGrant {
		for _, a := range byGrant {
			if a.granted < b.called && a.fence >= b.fence && !a.readOnly && !b.readOnly {
				fail("the fence does not grow: %+v and %+v", *a, *b)
			}
			if a.stored && a.over < b.called && b.read < a.wrote {
				fail("an acknowledged write is lost: %+v, then %+v", *a, *b)
			}
		}
		if b.stored && final < b.wrote {
			fail("an acknowledged write is lost in the end: %+v, and there is %d", *b, final)
		}
	}
	return wrong
}

// keysOf returns keys of one group.
func keysOf(group, n int) (keys [][]byte) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Append(nil, "k", i); groupOf(command.ShardOfKey(key)) == group {
			keys = append(keys, key)
		}
	}
	return keys
}

// simPairs are clients of commands on several keys of one group. They set two keys to the same
// value, flush both, and rename a value back and forth. No client may see half of a command.
type simPairs struct {
	keys  [][]byte
	ends  *bool
	wrong []string
}

var (
	flushedSpace = command.Keyspace{Tenant: "t", Bucket: "flushed"}
	renamedSpace = command.Keyspace{Tenant: "t", Bucket: "renamed"}
)

// both returns one step on both keys.
func (p *simPairs) both(op command.Op, space command.Keyspace, value []byte) *command.Batch {
	c := &command.Batch{Header: command.ForKey(space, p.keys[0]), Atomic: true}
	for _, key := range p.keys {
		c.Commands = append(c.Commands, commandtest.New(op, commandtest.Args{"Keyspace": space, "Key": key, "Value": value}))
	}
	return c
}

func (p *simPairs) use(h *simHost) {
	w := h.w
	if *p.ends {
		return
	}
	var c command.Command = p.both(command.OpSet, flushedSpace, fmt.Append(nil, w.now))
	whole := func() bool { return true }
	switch n := w.random.IntN(7); n {
	case 0, 1:
		c = &command.Rename{Header: command.ForKey(renamedSpace, p.keys[n]), NewKey: p.keys[1-n]}
	case 2:
		c = &command.Flush{Header: command.Header{Keyspace: flushedSpace, Key: p.keys[0], Only: new(command.ShardsOf(c))}}
	case 3:
		read := p.both(command.OpGet, flushedSpace, nil)
		c = read
		whole = func() bool { return commandtest.Value(read.Commands[0]) == commandtest.Value(read.Commands[1]) }
	case 4:
		read := p.both(command.OpGet, renamedSpace, nil)
		c = read
		whole = func() bool { return read.Response.Results[0].Found != read.Response.Results[1].Found }
	}
	h.persist(c, 50, func(r command.Result, err error) {
		if err == nil && !whole() {
			p.wrong = append(p.wrong, fmt.Sprintf("%d: half of a command is seen in the bucket %s", w.now, c.Head().Keyspace.Bucket))
		}
		w.at(w.random.Int64N(300), func() { p.use(h) })
	})
}

// simLedger are clients that write each key only once, and delete some. So no later write can hide
// a lost one.
type simLedger struct {
	written int
	kept    map[string]bool // whether a key must exist, by the acknowledged changes
	ends    *bool
}

func (l *simLedger) use(h *simHost) {
	if *l.ends {
		return
	}
	l.written++
	key := fmt.Append(nil, "once", l.written)
	h.persist(&command.Set{Header: command.ForKey(simSpace, key), If: command.IfAbsent}, 0, func(r command.Result, err error) {
		switch {
		case err != nil || !r.Applied:
		case h.w.random.IntN(2) == 0:
			l.kept[string(key)] = true
		default:
			h.w.at(h.w.random.Int64N(3000), func() {
				h.w.any().ask(&command.Delete{Header: command.ForKey(simSpace, key)}, func(_ command.Result, err error) {
					if err == nil {
						l.kept[string(key)] = false
					}
				})
			})
		}
	})
	h.w.at(h.w.random.Int64N(60), func() { l.use(h) })
}

// judge looks for each key in each replica of its group.
func (l *simLedger) judge(w *world) (wrong []string) {
	for name, exists := range l.kept {
		key := []byte(name)
		n := groupOf(command.ShardOfKey(key))
		for _, h := range w.hosts {
			if h.engine != nil && h.engine.groups[n].hasPart() &&
				h.store.Apply(&command.Get{Header: command.ForKey(simSpace, key)}).Found != exists {
				wrong = append(wrong, fmt.Sprintf("host %d has lost a change of %s of group %d", h.index, key, n))
			}
		}
	}
	return wrong
}
