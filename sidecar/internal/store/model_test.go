package store

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// This file checks random command sequences against a reference model. The model retains all
// history. Where the store may have purged it, the model accepts either safe outcome.

// acquisition identifies one grant of a session lock.
type acquisition struct {
	token        string
	fencingToken uint64
}

// modelSession is the complete history of one session ID.
type modelSession struct {
	data          string
	hasData       bool
	expiresAt     int64
	holder        string // token of the last grant that was not released
	leaseExpiry   int64
	revoked       bool   // the lease cannot be renewed
	fencingToken  uint64 // of the latest grant
	destroyed     uint64 // lower bound on the revision of the last destroy
	tombstone     int64
	maybePurged   uint64 // history up to this revision may have been purged
	acquisitions  []acquisition
	unlockedReads []uint64 // fencing tokens issued without a lock
	issued        uint64   // highest fencing token issued
}

func (m *modelSession) exists(now int64) bool {
	return m.hasData && (now < m.expiresAt || m.locked(now))
}
func (m *modelSession) locked(now int64) bool { return m.holder != "" && now < m.leaseExpiry }

// purgeable reports whether the store may remove the session's entry.
func (m *modelSession) purgeable(now int64) bool {
	return !m.exists(now) && (m.holder == "" || m.leaseExpiry+retentionMillis <= now) && m.tombstone <= now
}

// trackPurge records which history the store may have purged by now.
func (m *modelSession) trackPurge(now int64) {
	if m.purgeable(now) {
		m.maybePurged = max(m.maybePurged, m.fencingToken, m.destroyed)
	}
}

// modelRun is the state of one random command sequence.
type modelRun struct {
	*fixture
	rnd              *rand.Rand
	sessions         map[string]*modelSession
	locks            map[string]map[string]*modelHolder
	maxFencingTokens map[string]uint64 // by lock name
	tokenCount       int
}

type modelHolder struct {
	expiresAt    int64 // 0 means never
	shared       bool
	fencingToken uint64
}

func (run *modelRun) fail(format string, args ...any) {
	run.t.Helper()
	for _, s := range run.log {
		run.t.Logf("%d: %v %+v -> %+v", s.result.Now-startTime, s.command.Op(), s.command, s.result)
	}
	run.t.Fatalf(format, args...)
}

func (run *modelRun) newToken() string {
	run.tokenCount++
	return fmt.Sprintf("t%d", run.tokenCount)
}

// pickAcquisition returns a random past acquisition, biased toward the latest.
func (run *modelRun) pickAcquisition(m *modelSession) (acquisition, bool) {
	if len(m.acquisitions) == 0 {
		return acquisition{}, false
	}
	if run.rnd.IntN(2) == 0 {
		return m.acquisitions[len(m.acquisitions)-1], true
	}
	return m.acquisitions[run.rnd.IntN(len(m.acquisitions))], true
}

func TestSessionsAndLocks_MatchReferenceModel(t *testing.T) {
	sequences := 1000
	if testing.Short() {
		sequences = 200
	}
	fx := newFixture(t) // reused: each sequence has its own keyspace and leaves it empty
	for seed := range uint64(sequences) {
		fx.keyspace = command.Keyspace{Tenant: "t", Bucket: fmt.Sprint(seed)}
		fx.log = []loggedCommand{}
		run := &modelRun{
			fixture: fx, rnd: rand.New(rand.NewPCG(seed, 3)),
			sessions: map[string]*modelSession{}, locks: map[string]map[string]*modelHolder{},
			maxFencingTokens: map[string]uint64{},
		}
		for i := range 3 {
			run.sessions[fmt.Sprintf("id%d", i)] = &modelSession{}
			run.locks[fmt.Sprintf("l%d", i)] = map[string]*modelHolder{}
		}
		for range 80 {
			jumps := []int64{
				0,
				0,
				0,
				1,
				7,
				100,
				999,
				1000,
				1001,
				30_000,
				retentionMillis - 1000,
				retentionMillis,
				retentionMillis + 1,
			}
			run.now += jumps[run.rnd.IntN(len(jumps))]
			if run.rnd.IntN(3) == 0 {
				run.lockStep()
			} else {
				run.sessionStep()
			}
		}
		run.checkListings()
		run.assertInvariants()
		run.now += 100 * retentionMillis
		run.sweep()
		for name, holders := range run.locks {
			for token, h := range holders {
				if h.expiresAt == 0 {
					run.unlock(name, token)
				}
			}
		}
		run.assertEmpty()
	}
}

func (run *modelRun) sessionStep() {
	id := fmt.Sprintf("id%d", run.rnd.IntN(3))
	m := run.sessions[id]
	m.trackPurge(run.now)
	defer func() { m.trackPurge(run.now) }()
	leases := []int64{1, 100, 1000, 30_000}
	lease := leases[run.rnd.IntN(len(leases))]
	switch run.rnd.IntN(12) {
	case 0, 1:
		run.openNew(id, m, lease)
	case 2:
		run.openAgain(id, m, lease)
	case 3, 4:
		run.commitLocked(id, m)
	case 5:
		run.releaseSession(id, m)
	case 6:
		run.revokeOrForce(id, m)
	case 7:
		run.renewSession(id, m, lease)
	case 8:
		run.destroySession(id, m)
	case 9:
		r := run.open(id, "", 0)
		run.checkData(id, m, r)
		m.unlockedReads = append(m.unlockedReads, r.Response.FencingToken)
		m.issued = max(m.issued, r.Response.FencingToken)
	case 10:
		run.commitUnlocked(id, m)
	case 11:
		if got := run.apply(&command.SessionExists{Header: forKey(id)}).Found; got != m.exists(run.now) {
			run.fail("exists %s: %v", id, got)
		}
		if run.rnd.IntN(3) == 0 {
			run.sweep()
		}
	}
}

func (run *modelRun) checkData(id string, m *modelSession, r openReply) {
	run.t.Helper()
	if r.Found != m.exists(run.now) || r.Found && string(r.Response.Value) != m.data {
		run.fail("%s: the data is %q (%v), want %q (%v)",
			id, r.Response.Value, r.Found, m.data, m.exists(run.now))
	}
}

// checkGrant verifies a new grant and adds it to the model.
func (run *modelRun) checkGrant(id string, m *modelSession, r openReply, token string, lease int64) {
	run.t.Helper()
	if !r.Response.Locked {
		run.fail("open %s as %s: not granted, held by %q until %d",
			id, token, m.holder, m.leaseExpiry-startTime)
	}
	if r.Response.FencingToken <= m.issued {
		run.fail("open %s as %s: fencing token %d, want more than %d",
			id, token, r.Response.FencingToken, m.issued)
	}
	m.holder = token
	m.leaseExpiry = run.now + lease
	m.fencingToken = r.Response.FencingToken
	m.issued = r.Response.FencingToken
	m.revoked = false
	m.acquisitions = append(m.acquisitions, acquisition{token, r.Response.FencingToken})
}

func (run *modelRun) openNew(id string, m *modelSession, lease int64) {
	token := run.newToken()
	r := run.open(id, token, lease)
	m.hasData = m.exists(run.now)
	run.checkData(id, m, r)
	if m.locked(run.now) {
		if r.Status != command.Busy || r.Response.Locked || r.Response.Holder == nil ||
			r.Response.Holder.Token != m.holder {
			run.fail("open %s as %s: %+v although %s holds it", id, token, r, m.holder)
		}
		m.issued = max(m.issued, r.Response.FencingToken)
		return
	}
	run.checkGrant(id, m, r, token, lease)
}

func (run *modelRun) openAgain(id string, m *modelSession, lease int64) {
	acq, ok := run.pickAcquisition(m)
	if !ok {
		return
	}
	r := run.open(id, acq.token, lease)
	m.hasData = m.exists(run.now)
	run.checkData(id, m, r)
	switch {
	case m.locked(run.now) && m.holder != acq.token:
		if r.Status != command.Busy {
			run.fail("open %s again as %s: %+v although %s holds it", id, acq.token, r, m.holder)
		}
		m.issued = max(m.issued, r.Response.FencingToken)
	case m.holder == acq.token && m.destroyed < m.fencingToken && r.Response.FencingToken == m.fencingToken:
		// A retry extends the existing grant.
		m.leaseExpiry = run.now + lease
		m.revoked = false
	case m.holder == acq.token && m.destroyed < m.fencingToken && m.maybePurged < m.fencingToken:
		run.fail("reopen %s as %s: fencing token %d, want %d",
			id, acq.token, r.Response.FencingToken, m.fencingToken)
	default:
		run.checkGrant(id, m, r, acq.token, lease)
	}
}

func (run *modelRun) commitLocked(id string, m *modelSession) {
	acq, ok := run.pickAcquisition(m)
	if !ok {
		return
	}
	c := &command.SessionCommit{
		Guard:     command.Guard{Token: []byte(acq.token), FencingToken: acq.fencingToken},
		TTLMillis: 1 + run.rnd.Int64N(2*retentionMillis),
		Release:   run.rnd.IntN(2) == 0,
		Touch:     run.rnd.IntN(4) == 0,
	}
	if !c.Touch {
		c.Value = []byte(run.newToken())
	}
	held := m.holder == acq.token && m.locked(run.now)
	r := run.commit(id, c)
	mustReject := m.destroyed > acq.fencingToken || m.fencingToken > acq.fencingToken
	maybePurged := acq.fencingToken <= m.maybePurged
	switch {
	case mustReject && r.Status != command.Refused:
		run.fail("a stale write was accepted: destroyed %d, last grant %d", m.destroyed, m.fencingToken)
	case !mustReject && !maybePurged && r.Status == command.Refused:
		run.fail("valid write was rejected: %v", r.Reason)
	case r.Status == command.Refused && !maybePurged && m.destroyed > acq.fencingToken && r.Reason != command.Destroyed,
		r.Status == command.Refused && !maybePurged && m.destroyed <= acq.fencingToken && r.Reason != command.Superseded:
		run.fail("unexpected rejection reason %v", r.Reason)
	case r.Status == command.Refused:
		if r.Response.Released != (c.Release && held) {
			run.fail("rejected write: unexpected Released = %v", r.Response.Released)
		}
	case c.Touch && !m.exists(run.now):
		if r.Applied || r.Response.Released {
			run.fail("touch of a missing session had an effect: %+v", r)
		}
		return
	case !r.Applied:
		run.fail("write was neither applied nor rejected")
	default:
		if !c.Touch {
			m.data = string(c.Value)
		}
		m.hasData = true
		m.expiresAt = run.now + c.TTLMillis
	}
	if c.Release && m.holder == acq.token {
		m.holder = ""
	}
}

func (run *modelRun) commitUnlocked(id string, m *modelSession) {
	if len(m.unlockedReads) == 0 {
		return
	}
	fencingToken := m.unlockedReads[run.rnd.IntN(len(m.unlockedReads))]
	c := &command.SessionCommit{
		Guard:     command.Guard{FencingToken: fencingToken},
		Value:     []byte(run.newToken()),
		TTLMillis: 1 + run.rnd.Int64N(retentionMillis),
	}
	r := run.commit(id, c)
	switch {
	case m.destroyed > fencingToken && m.tombstone > run.now && r.Status != command.Refused:
		run.fail("write resurrected a destroyed session")
	case m.destroyed <= fencingToken && !r.Applied:
		run.fail("a write without a lock was refused: %v", r.Reason)
	}
	if r.Applied {
		m.data = string(c.Value)
		m.hasData = true
		m.expiresAt = run.now + c.TTLMillis
	}
}

func (run *modelRun) releaseSession(id string, m *modelSession) {
	acq, ok := run.pickAcquisition(m)
	if !ok {
		return
	}
	r := run.apply(&command.SessionRelease{Header: forKey(id), Token: []byte(acq.token)})
	if want := m.holder == acq.token && m.locked(run.now); r.Applied != want {
		run.fail("release: %v, want %v", r.Applied, want)
	}
	if m.holder == acq.token {
		m.holder = ""
	}
}

func (run *modelRun) revokeOrForce(id string, m *modelSession) {
	var c command.Command = &command.SessionForceRelease{Header: forKey(id)}
	want := m.locked(run.now)
	if acq, ok := run.pickAcquisition(m); ok && run.rnd.IntN(3) > 0 {
		c = &command.SessionRevoke{Header: forKey(id), Token: []byte(acq.token)}
		want = want && m.holder == acq.token
	}
	r := run.apply(c)
	if r.Applied != want {
		run.fail("revoke: Applied = %v, want %v", r.Applied, want)
	}
	if want {
		m.leaseExpiry = run.now
		m.revoked = true
	}
}

func (run *modelRun) renewSession(id string, m *modelSession, lease int64) {
	acq, ok := run.pickAcquisition(m)
	if !ok {
		return
	}
	r := run.apply(&command.SessionRenew{Header: forKey(id), Token: []byte(acq.token), Lease: millis(lease)})
	maybePurged := m.maybePurged >= m.fencingToken
	switch {
	case (m.holder != acq.token ||
		m.revoked) && r.Applied, m.holder == acq.token && !m.revoked && !r.Applied && !maybePurged:
		run.fail("renewal: %+v", r)
	case r.Applied:
		m.hasData = m.exists(run.now)
		m.leaseExpiry = run.now + lease
	}
}

func (run *modelRun) destroySession(id string, m *modelSession) {
	c := &command.SessionDestroy{Header: forKey(id)}
	if acq, ok := run.pickAcquisition(m); ok && run.rnd.IntN(2) == 0 {
		c.Token = []byte(acq.token)
	}
	held := m.locked(run.now) && m.holder == string(c.Token)
	isLockedByOther := m.locked(run.now) && !held
	leavesTombstone := m.exists(run.now) || m.tombstone > run.now || isLockedByOther
	r := commandtest.Run(run.apply, c)
	if r.Found != m.exists(run.now) || r.Response.Released != held {
		run.fail("destroy: %+v", r)
	}
	dependsOnPurge := m.holder != "" && (m.holder != string(c.Token) || m.tombstone != 0)
	if !leavesTombstone && dependsOnPurge {
		// An expired tombstone, or another client's expired lock, counts until it is purged.
		entry := run.entry(id)
		leavesTombstone = entry != nil && entry.tombstoneUntil > run.now
	}
	if !leavesTombstone { // nothing to destroy, and no client has read anything
		m.holder = ""
		m.maybePurged = max(m.maybePurged, m.fencingToken)
		return
	}
	m.hasData = false
	m.destroyed = m.issued + 1
	m.tombstone = run.now + retentionMillis
	m.issued++
	if m.holder == string(c.Token) {
		m.holder = ""
	}
}

// lockStep applies a random named-lock command. Named locks have no history to purge, so the model
// is exact.
func (run *modelRun) lockStep() {
	name := fmt.Sprintf("l%d", run.rnd.IntN(3))
	holders := run.locks[name]
	for token, h := range holders {
		if h.expiresAt != 0 && h.expiresAt <= run.now {
			delete(holders, token)
		}
	}
	token := fmt.Sprintf("k%d", run.rnd.IntN(4))
	lease := []int64{0, 1, 1000, 30_000}[run.rnd.IntN(4)]
	until := leaseDeadline(run.now, lease)
	switch run.rnd.IntN(5) {
	case 0, 1:
		shared := run.rnd.IntN(2) == 0
		free := true
		for other, h := range holders {
			if other != token && (!shared || !h.shared) {
				free = false
			}
		}
		r := run.acquire(name, token, lease, shared)
		if (r.Status == command.OK) != free {
			run.fail("acquire: %+v with %d holders", r, len(holders))
		}
		if free {
			existing := holders[token]
			keepsToken := existing != nil && (shared || !existing.shared)
			if keepsToken && r.Response.FencingToken != existing.fencingToken ||
				!keepsToken && r.Response.FencingToken <= run.maxFencingTokens[name] {
				run.fail("acquire: fencing token %d, previous maximum %d, existing grant %+v",
					r.Response.FencingToken, run.maxFencingTokens[name], existing)
			}
			run.maxFencingTokens[name] = max(run.maxFencingTokens[name], r.Response.FencingToken)
			holders[token] = &modelHolder{until, shared, r.Response.FencingToken}
		} else if holders[r.Response.Holder.Token] == nil || r.Response.Holder.Token == token {
			run.fail("acquire: blocked by %q, which is not another holder", r.Response.Holder.Token)
		}
	case 2:
		got := run.unlock(name, token)
		if got != (holders[token] != nil) {
			run.fail("release: %v", got)
		}
		delete(holders, token)
	case 3:
		r := run.apply(&command.LockRenew{Header: forKey(name), Token: []byte(token), Lease: millis(lease)})
		if r.Applied != (holders[token] != nil) {
			run.fail("renew: %+v", r)
		}
		if r.Applied {
			holders[token].expiresAt = until
		}
	case 4:
		if run.rnd.IntN(5) > 0 {
			return
		}
		got := run.apply(&command.LockForceRelease{Header: forKey(name)}).Applied
		if got != (len(holders) > 0) {
			run.fail("force: %v", got)
		}
		clear(holders)
	}
}

// checkListings compares the lock listing and statistics with the model.
func (run *modelRun) checkListings() {
	run.t.Helper()
	want := map[string]bool{}
	for id, m := range run.sessions {
		if m.locked(run.now) {
			want[fmt.Sprintf("session %s %d", command.HandleOf(id), m.fencingToken)] = true
		}
	}
	locks := len(want)
	for name, holders := range run.locks {
		before := len(want)
		for _, h := range holders {
			if h.expiresAt == 0 || run.now < h.expiresAt {
				want[fmt.Sprintf("lock %s %d", name, h.fencingToken)] = true
			}
		}
		locks += min(1, len(want)-before)
	}
	got := map[string]bool{}
	for _, l := range commandtest.Run(run.apply, &command.ListHeldLocks{Limit: 1000}).Response.Locks {
		kind := "lock "
		if l.Session {
			kind = "session "
		}
		for _, h := range l.Holders {
			got[fmt.Sprintf("%s%s %d", kind, l.Name, h.FencingToken)] = true
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		run.fail("listed locks = %v, want %v", got, want)
	}
	run.sweep()
	if n := commandtest.Run(run.apply, &command.GetStats{}).Response.Locks; n != locks {
		run.fail("Stats.Locks = %d, want %d", n, locks)
	}
}
