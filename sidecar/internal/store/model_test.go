package store

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// The reference model says in simple code what must happen to a session. It forgets nothing. Where
// the store may have forgotten something, the model accepts both safe answers.

// visit is one acquisition of a session: a token and the fence that its client got.
type visit struct {
	token string
	fence uint64
}

// modelSession is the complete history of one id.
type modelSession struct {
	data      string
	has       bool
	expiresAt int64
	holder    string // token of the last grant that was not released
	until     int64
	ended     bool   // ended by a command, so it can't be renewed
	grant     uint64 // the last grant
	destroyed uint64 // highest fence before the last destruction; its stamp is higher
	tombstone int64
	unsure    uint64 // destructions up to here may have left no tombstone
	blurred   uint64 // grants and destructions up to here may have been forgotten
	read      []visit
	free      []uint64 // fences of clients that took no lock
	issued    uint64   // highest fence that any client got
}

func (m *modelSession) record(now int64) bool { return m.has && (now < m.expiresAt || m.live(now)) }
func (m *modelSession) live(now int64) bool   { return m.holder != "" && now < m.until }

// forgettable reports whether the store may drop everything that it knows about the id.
func (m *modelSession) forgettable(now int64) bool {
	return !m.record(now) && (m.holder == "" || m.until+remember <= now) && m.tombstone <= now
}

// age records what the store may have forgotten at now.
func (m *modelSession) age(now int64) {
	if m.forgettable(now) {
		m.blurred = max(m.blurred, m.grant, m.destroyed)
	}
}

// trial is one random sequence.
type trial struct {
	*desk
	rnd    *rand.Rand
	ids    map[string]*modelSession
	locks  map[string]map[string]*modelHold
	fences map[string]uint64 // the highest one of each named lock
	next   int
}

type modelHold struct {
	until  int64 // 0: none
	shared bool
	fence  uint64
}

func (x *trial) fail(format string, args ...any) {
	x.t.Helper()
	for _, s := range x.log {
		x.t.Logf("%d: %v %+v -> %+v", s.r.Now-start, s.c.Op(), s.c, s.r)
	}
	x.t.Fatalf(format, args...)
}

func (x *trial) token() string {
	x.next++
	return fmt.Sprintf("t%d", x.next)
}

// some returns one of the visits to an id, usually the last.
func (x *trial) some(m *modelSession) (visit, bool) {
	if len(m.read) == 0 {
		return visit{}, false
	}
	if x.rnd.IntN(2) == 0 {
		return m.read[len(m.read)-1], true
	}
	return m.read[x.rnd.IntN(len(m.read))], true
}

func TestSessionsAndLocksAgreeWithTheReference(t *testing.T) {
	sequences := 1000
	if testing.Short() {
		sequences = 200
	}
	d := newDesk(t) // shared: each sequence has its own space and leaves nothing behind
	for seed := range uint64(sequences) {
		d.in, d.log = command.Keyspace{Tenant: "t", Bucket: fmt.Sprint(seed)}, []step{}
		x := &trial{
			desk: d, rnd: rand.New(rand.NewPCG(seed, 3)),
			ids: map[string]*modelSession{}, locks: map[string]map[string]*modelHold{}, fences: map[string]uint64{},
		}
		for i := range 3 {
			x.ids[fmt.Sprintf("id%d", i)] = &modelSession{}
			x.locks[fmt.Sprintf("l%d", i)] = map[string]*modelHold{}
		}
		for range 80 {
			jumps := []int64{0, 0, 0, 1, 7, 100, 999, 1000, 1001, 30_000, remember - 1000, remember, remember + 1}
			x.now += jumps[x.rnd.IntN(len(jumps))]
			if x.rnd.IntN(3) == 0 {
				x.lockStep()
			} else {
				x.sessionStep()
			}
		}
		x.compareLists()
		x.sound()
		x.now += 100 * remember
		x.sweep()
		for name, holds := range x.locks {
			for token, h := range holds {
				if h.until == 0 {
					x.unlock(name, token)
				}
			}
		}
		x.empty()
	}
}

func (x *trial) sessionStep() {
	id := fmt.Sprintf("id%d", x.rnd.IntN(3))
	m := x.ids[id]
	m.age(x.now)
	defer func() { m.age(x.now) }()
	leases := []int64{1, 100, 1000, 30_000}
	lease := leases[x.rnd.IntN(len(leases))]
	switch x.rnd.IntN(12) {
	case 0, 1:
		x.openNew(id, m, lease)
	case 2:
		x.openAgain(id, m, lease)
	case 3, 4:
		x.commitLocked(id, m)
	case 5:
		x.releaseSession(id, m)
	case 6:
		x.lapseOrForce(id, m)
	case 7:
		x.renewSession(id, m, lease)
	case 8:
		x.destroySession(id, m)
	case 9:
		r := x.open(id, "", 0)
		x.checkData(id, m, r)
		m.free = append(m.free, r.Response.FencingToken)
		m.issued = max(m.issued, r.Response.FencingToken)
	case 10:
		x.commitFree(id, m)
	case 11:
		if got := x.do(&command.SessionExists{Header: forKey(id)}).Found; got != m.record(x.now) {
			x.fail("exists %s: %v", id, got)
		}
		if x.rnd.IntN(3) == 0 {
			x.sweep()
		}
	}
}

func (x *trial) checkData(id string, m *modelSession, r openReply) {
	x.t.Helper()
	if r.Found != m.record(x.now) || r.Found && string(r.Response.Value) != m.data {
		x.fail("%s: the data is %q (%v), want %q (%v)", id, r.Response.Value, r.Found, m.data, m.record(x.now))
	}
}

// granted records a grant to a new token.
func (x *trial) granted(id string, m *modelSession, r openReply, token string, lease int64) {
	x.t.Helper()
	if !r.Response.Locked {
		x.fail("open %s as %s: not granted, held by %q until %d", id, token, m.holder, m.until-start)
	}
	if r.Response.FencingToken <= m.issued {
		x.fail("open %s as %s: fence %d after %d", id, token, r.Response.FencingToken, m.issued)
	}
	m.holder, m.until, m.grant, m.issued = token, x.now+lease, r.Response.FencingToken, r.Response.FencingToken
	m.ended = false
	m.read = append(m.read, visit{token, r.Response.FencingToken})
}

func (x *trial) openNew(id string, m *modelSession, lease int64) {
	token := x.token()
	r := x.open(id, token, lease)
	m.has = m.record(x.now)
	x.checkData(id, m, r)
	if m.live(x.now) {
		if r.Status != command.Busy || r.Response.Locked || r.Response.Holder == nil || r.Response.Holder.Token != m.holder {
			x.fail("open %s as %s: %+v although %s holds it", id, token, r, m.holder)
		}
		m.issued = max(m.issued, r.Response.FencingToken)
		return
	}
	x.granted(id, m, r, token, lease)
}

func (x *trial) openAgain(id string, m *modelSession, lease int64) {
	v, ok := x.some(m)
	if !ok {
		return
	}
	r := x.open(id, v.token, lease)
	m.has = m.record(x.now)
	x.checkData(id, m, r)
	switch {
	case m.live(x.now) && m.holder != v.token:
		if r.Status != command.Busy {
			x.fail("open %s again as %s: %+v although %s holds it", id, v.token, r, m.holder)
		}
		m.issued = max(m.issued, r.Response.FencingToken)
	case m.holder == v.token && m.destroyed < m.grant && r.Response.FencingToken == m.grant:
		m.until, m.ended = x.now+lease, false // the same grant
	case m.holder == v.token && m.destroyed < m.grant && m.blurred < m.grant:
		x.fail("open %s again as %s: fence %d, want its grant's %d", id, v.token, r.Response.FencingToken, m.grant)
	default:
		x.granted(id, m, r, v.token, lease)
	}
}

func (x *trial) commitLocked(id string, m *modelSession) {
	v, ok := x.some(m)
	if !ok {
		return
	}
	c := &command.SessionCommit{
		Guard:     command.Guard{Token: []byte(v.token), FencingToken: v.fence},
		TTLMillis: 1 + x.rnd.Int64N(2*remember),
		Release:   x.rnd.IntN(2) == 0,
		Touch:     x.rnd.IntN(4) == 0,
	}
	if !c.Touch {
		c.Value = []byte(x.token())
	}
	held := m.holder == v.token && m.live(x.now)
	r := x.commit(id, c)
	mustRefuse := m.destroyed > v.fence || m.grant > v.fence
	mayForget := v.fence <= m.blurred
	switch {
	case mustRefuse && r.Status != command.Refused:
		x.fail("a stale write was accepted: destroyed %d, last grant %d", m.destroyed, m.grant)
	case !mustRefuse && !mayForget && r.Status == command.Refused:
		x.fail("an innocent write was refused: %v", r.Reason)
	case r.Status == command.Refused && !mayForget && m.destroyed > v.fence && r.Reason != command.Destroyed,
		r.Status == command.Refused && !mayForget && m.destroyed <= v.fence && r.Reason != command.Superseded:
		x.fail("refused because %v", r.Reason)
	case r.Status == command.Refused:
		if r.Response.Released != (c.Release && held) {
			x.fail("a refused write released: %v", r.Response.Released)
		}
	case c.Touch && !m.record(x.now):
		if r.Applied || r.Response.Released {
			x.fail("a touch of nothing: %+v", r)
		}
		return
	case !r.Applied:
		x.fail("a write was neither done nor refused")
	default:
		if !c.Touch {
			m.data = string(c.Value)
		}
		m.has, m.expiresAt = true, x.now+c.TTLMillis
	}
	if c.Release && m.holder == v.token {
		m.holder = ""
	}
}

func (x *trial) commitFree(id string, m *modelSession) {
	if len(m.free) == 0 {
		return
	}
	fence := m.free[x.rnd.IntN(len(m.free))]
	c := &command.SessionCommit{
		Guard:     command.Guard{FencingToken: fence},
		Value:     []byte(x.token()),
		TTLMillis: 1 + x.rnd.Int64N(remember),
	}
	r := x.commit(id, c)
	switch {
	case m.destroyed > fence && m.destroyed > m.unsure && m.tombstone > x.now && r.Status != command.Refused:
		x.fail("a write from before the destruction was accepted")
	case m.destroyed <= fence && !r.Applied:
		x.fail("a write without a lock was refused: %v", r.Reason)
	}
	if r.Applied {
		m.data, m.has, m.expiresAt = string(c.Value), true, x.now+c.TTLMillis
	}
}

func (x *trial) releaseSession(id string, m *modelSession) {
	v, ok := x.some(m)
	if !ok {
		return
	}
	r := x.do(&command.SessionRelease{Header: forKey(id), Token: []byte(v.token)})
	if want := m.holder == v.token && m.live(x.now); r.Applied != want {
		x.fail("release: %v, want %v", r.Applied, want)
	}
	if m.holder == v.token {
		m.holder = ""
	}
}

func (x *trial) lapseOrForce(id string, m *modelSession) {
	var c command.Command = &command.SessionForceRelease{Header: forKey(id)}
	want := m.live(x.now)
	if v, ok := x.some(m); ok && x.rnd.IntN(3) > 0 {
		c = &command.SessionRevoke{Header: forKey(id), Token: []byte(v.token)}
		want = want && m.holder == v.token
	}
	r := x.do(c)
	if r.Applied != want {
		x.fail("%v, want %v", r.Applied, want)
	}
	if want {
		m.until, m.ended = x.now, true
	}
}

func (x *trial) renewSession(id string, m *modelSession, lease int64) {
	v, ok := x.some(m)
	if !ok {
		return
	}
	r := x.do(&command.SessionRenew{Header: forKey(id), Token: []byte(v.token), Lease: millis(lease)})
	forgotten := m.blurred >= m.grant
	switch {
	case (m.holder != v.token || m.ended) && r.Applied, m.holder == v.token && !m.ended && !r.Applied && !forgotten:
		x.fail("renewal: %+v", r)
	case r.Applied:
		m.has = m.record(x.now)
		m.until = x.now + lease
	}
}

func (x *trial) destroySession(id string, m *modelSession) {
	c := &command.SessionDestroy{Header: forKey(id)}
	if v, ok := x.some(m); ok && x.rnd.IntN(2) == 0 {
		c.Token = []byte(v.token)
	}
	held := m.live(x.now) && m.holder == string(c.Token)
	// The store may have forgotten the lapsed lock or a possible tombstone, and with it the reason
	// for another one.
	unsure := !m.record(x.now) && (m.holder != "" && !m.live(x.now) || m.tombstone > x.now && m.destroyed == m.unsure)
	traceless := !m.record(x.now) && m.tombstone <= x.now && (m.holder == "" || m.holder == string(c.Token))
	r := commandtest.Run(x.do, c)
	if r.Found != m.record(x.now) || r.Response.Released != held {
		x.fail("destroy: %+v", r)
	}
	if traceless { // nothing to destroy, and no client has read anything
		m.holder = ""
		m.blurred = max(m.blurred, m.grant)
		return
	}
	m.has = false
	m.destroyed, m.tombstone = m.issued+1, x.now+remember
	m.issued++
	if unsure {
		m.unsure = m.destroyed
	}
	if m.holder == string(c.Token) {
		m.holder = ""
	}
}

// lockStep does one step with a named lock. The store forgets nothing about named locks, so the
// model is exact.
func (x *trial) lockStep() {
	name := fmt.Sprintf("l%d", x.rnd.IntN(3))
	holds := x.locks[name]
	for token, h := range holds {
		if h.until != 0 && h.until <= x.now {
			delete(holds, token)
		}
	}
	token := fmt.Sprintf("k%d", x.rnd.IntN(4))
	lease := []int64{0, 1, 1000, 30_000}[x.rnd.IntN(4)]
	until := leaseEnd(x.now, lease)
	switch x.rnd.IntN(5) {
	case 0, 1:
		shared := x.rnd.IntN(2) == 0
		free := true
		for other, h := range holds {
			if other != token && !(shared && h.shared) {
				free = false
			}
		}
		r := x.acquire(name, token, lease, shared)
		if (r.Status == command.OK) != free {
			x.fail("acquire: %+v with %d holders", r, len(holds))
		}
		if free {
			own := holds[token]
			keeps := own != nil && (shared || !own.shared) // else it is a new grant
			if keeps && r.Response.FencingToken != own.fence || !keeps && r.Response.FencingToken <= x.fences[name] {
				x.fail("acquire: fence %d after %d, its own hold is %+v", r.Response.FencingToken, x.fences[name], own)
			}
			x.fences[name] = max(x.fences[name], r.Response.FencingToken)
			holds[token] = &modelHold{until, shared, r.Response.FencingToken}
		} else if holds[r.Response.Holder.Token] == nil || r.Response.Holder.Token == token {
			x.fail("acquire: in the way is %q, who holds nothing", r.Response.Holder.Token)
		}
	case 2:
		got := x.unlock(name, token)
		if got != (holds[token] != nil) {
			x.fail("release: %v", got)
		}
		delete(holds, token)
	case 3:
		r := x.do(&command.LockRenew{Header: forKey(name), Token: []byte(token), Lease: millis(lease)})
		if r.Applied != (holds[token] != nil) {
			x.fail("renew: %+v", r)
		}
		if r.Applied {
			holds[token].until = until
		}
	case 4:
		if x.rnd.IntN(5) > 0 {
			return
		}
		got := x.do(&command.LockForceRelease{Header: forKey(name)}).Applied
		if got != (len(holds) > 0) {
			x.fail("force: %v", got)
		}
		clear(holds)
	}
}

// compareLists compares the listings with the held locks.
func (x *trial) compareLists() {
	x.t.Helper()
	want := map[string]bool{}
	for id, m := range x.ids {
		if m.live(x.now) {
			want[fmt.Sprintf("session %s %d", command.HandleOf(id), m.grant)] = true
		}
	}
	locks := len(want)
	for name, holds := range x.locks {
		before := len(want)
		for _, h := range holds {
			if h.until == 0 || x.now < h.until {
				want[fmt.Sprintf("lock %s %d", name, h.fence)] = true
			}
		}
		locks += min(1, len(want)-before)
	}
	got := map[string]bool{}
	for _, l := range commandtest.Run(x.do, &command.ListHeldLocks{Limit: 1000}).Response.Locks {
		kind := "lock "
		if l.Session {
			kind = "session "
		}
		for _, h := range l.Holds {
			got[fmt.Sprintf("%s%s %d", kind, l.Name, h.FencingToken)] = true
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		x.fail("the list shows %v, held are %v", got, want)
	}
	x.sweep()
	if n := commandtest.Run(x.do, &command.GetStats{}).Response.Locks; n != locks {
		x.fail("the statistics count %d locks, held are %d", n, locks)
	}
}
