package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	monthMillis = 30 * 24 * 3_600_000
	// pageLease outlasts every history, so only a release frees the lock.
	pageLease = 24 * time.Hour
	// minRepetitionMillis is for how long a node repeats a touch without a lock.
	minRepetitionMillis = 30_000
)

func newPageOpen(id, token string) *command.SessionOpen {
	return &command.SessionOpen{
		Header: command.ForKey(simKeyspace, []byte(id)), Claim: command.Claim{Token: []byte(token), Lease: pageLease}, Wait: time.Minute,
	}
}

// newPageEnd returns the touch that follows open.
func newPageEnd(open *command.SessionOpen, ttlMillis int64) *command.SessionCommit {
	isLocked := len(open.Token) > 0
	return &command.SessionCommit{
		Header: command.ForKey(open.Keyspace, open.Key),
		Guard:  command.Guard{Token: open.Token, FencingToken: open.Response.FencingToken, Revision: open.Response.Revision},
		Touch:  true, TTLMillis: ttlMillis, Release: isLocked, Background: isLocked, Lease: pageLease,
	}
}

func makeBookkeeping(c *command.SessionCommit, data string) {
	c.Touch = false
	c.Bookkeeping = true
	c.OnConflict = command.ConflictMerge
	c.Value = []byte(data)
}

func (sim *simulation) createSession(node *simNode, id string) {
	sim.mustExecute(node, &command.SessionCommit{Header: command.ForKey(simKeyspace, []byte(id)), Value: []byte("data"), TTLMillis: monthMillis})
}

// The delays are such that a page's duration in virtual time tells how many of each it has awaited.
func TestPage_AwaitsFewRoundTripsAndSyncs(t *testing.T) {
	const (
		roundTrip = 20 // ms
		sync      = 70
	)
	sim := newSimulation(t, 1, 3, func(sim *simulation) { sim.maxDelay = 1 })
	agent := sim.addAgent()
	sim.awaitConvergence()
	sim.advance(5000) // until the leaders are balanced
	for _, node := range sim.allNodes() {
		node.linkDelay = roundTrip / 4 // at both ends, in both directions
	}
	for _, node := range sim.nodes {
		node.disk.latency = sync
	}
	for _, page := range []struct {
		name              string
		token             string
		isNew             bool
		adjust            func(*command.SessionCommit)
		roundTrips, syncs int64
	}{
		{"view", "token", false, func(*command.SessionCommit) {}, 2, 1},
		{"bot", "token", true, func(c *command.SessionCommit) { c.CreateIfMissing = true }, 2, 1},
		{"timestamp", "token", false, func(c *command.SessionCommit) { makeBookkeeping(c, "later") }, 2, 1},
		{"poll", "", false, func(*command.SessionCommit) {}, 2, 0},

		{"change", "token", false, func(c *command.SessionCommit) { c.Touch, c.Background, c.Value = false, false, []byte("new") }, 4, 2},
		{"view that needs its outcome", "token", false, func(c *command.SessionCommit) { c.Background = false }, 4, 2},
		{"unlocked change", "", false, func(c *command.SessionCommit) { c.Touch, c.Value = false, []byte("new") }, 3, 1},
		{"unlocked first page", "", true, func(c *command.SessionCommit) { c.CreateIfMissing, c.Value = true, []byte("new") }, 3, 1},
		{"unlocked new URL", "", false, func(c *command.SessionCommit) { makeBookkeeping(c, "url") }, 3, 1},
		{"unlocked new label", "", false, func(c *command.SessionCommit) { c.Label = []byte("user") }, 3, 1},
		{"unlocked shorter lifetime", "", false, func(c *command.SessionCommit) { c.TTLMillis = 60_000 }, 3, 1},
	} {
		if !page.isNew {
			sim.createSession(agent, page.name)
			sim.mustExecute(agent, newPageOpen(page.name, "")) // a session's second request is recorded
		}
		sim.advance(1000)
		start := sim.now
		open := newPageOpen(page.name, page.token)
		sim.mustExecute(agent, open)
		commit := newPageEnd(open, monthMillis)
		page.adjust(commit)
		if r := sim.mustExecute(agent, commit); !r.Applied {
			t.Errorf("%s: %+v", page.name, r)
		}
		// Each message takes a millisecond or two beyond its delay.
		want := page.roundTrips*roundTrip + page.syncs*sync
		if elapsed := sim.now - start; elapsed < want || elapsed >= want+roundTrip {
			t.Errorf("%s took %d ms, want %d round trips and %d syncs, which take %d ms", page.name, elapsed, page.roundTrips, page.syncs, want)
		}
	}
}

// The leader has executed the end of a page, but dies before any follower has it.
func TestPage_EndSurvivesItsLeader(t *testing.T) {
	const id = "id"
	for name, token := range map[string]string{"locked": "token", "unlocked": ""} {
		t.Run(name, func(t *testing.T) {
			sim := newSimulation(t, 1, 3)
			agent, other := sim.addAgent(), sim.addAgent()
			sim.awaitConvergence()
			sim.createSession(agent, id)
			open := newPageOpen(id, token)
			sim.mustExecute(agent, open)
			sim.advance(100)
			leader, followers := sim.leaderOf(membership.GroupOfKey([]byte(id)))
			for _, follower := range followers {
				sim.blockedLinks[[2]int{leader.index, follower.index}] = true
			}
			if r := sim.mustExecute(agent, newPageEnd(open, 2*monthMillis)); !r.Applied {
				t.Fatalf("the page has ended with %+v", r)
			}
			sim.advance(50)
			leader.kill()
			sim.awaitRequests()

			next := newPageOpen(id, "next")
			r := sim.mustExecute(other, next)
			if ttl := next.Response.ExpiresAt - r.Now; !next.Response.Locked || ttl <= monthMillis {
				t.Errorf("the next page: locked = %v, lifetime = %d ms", next.Response.Locked, ttl)
			}
		})
	}
}

// pageWorkload verifies that the end of a page takes effect although it was acknowledged early, and not
// after the next page has begun. Each visitor has its own session, which it locks with the same token each time.
type pageWorkload struct {
	stopped    *bool
	violations []string
}

type visitor struct {
	*pageWorkload
	node   *simNode
	id     string
	months int64 // the lifetime that the last page has set; each sets a longer one

	// The process that has acknowledged the end of the last page, or nil. It owes the repetition.
	debtor  *SimProcess
	endedAt int64
}

func (w *pageWorkload) startVisitor(node *simNode) {
	v := &visitor{pageWorkload: w, node: node, id: fmt.Sprint("visitor", node.index), months: 1}
	node.sim.createSession(node, v.id)
	v.scheduleLockedPage()
}

func (v *visitor) fail(format string, args ...any) {
	v.violations = append(v.violations, fmt.Sprintf("%d: %s: ", v.node.sim.now, v.id)+fmt.Sprintf(format, args...))
}

func (v *visitor) isRepetitionDue() bool {
	return v.debtor != nil && !v.debtor.killed && v.node.sim.now-v.endedAt < minRepetitionMillis
}

func (v *visitor) scheduleLockedPage() {
	sim := v.node.sim
	if *v.stopped {
		return
	}
	sim.schedule(sim.thinkTime(100), func() {
		if sim.random.IntN(2) == 0 {
			v.lockSession()
		} else {
			v.checkReleased()
		}
	})
}

func (v *visitor) checkReleased() {
	probe := newPageOpen(v.id, "")
	probe.ReadOnly = true
	v.node.sendRequest(probe, func(r command.Result, err error) {
		if err == nil && r.Status == command.Busy && v.isRepetitionDue() {
			v.fail("the lock is stuck")
		}
		v.lockSession()
	})
}

func (v *visitor) lockSession() {
	open := newPageOpen(v.id, "token")
	v.node.sendRequest(open, func(r command.Result, err error) {
		ttl := open.Response.ExpiresAt - r.Now
		if err == nil && ttl < v.months*monthMillis-monthMillis/2 && v.isRepetitionDue() {
			v.fail("the lifetime is %d ms, want %d months", ttl, v.months)
		}
		v.debtor = nil
		if err != nil {
			v.scheduleLockedPage()
			return
		}
		v.node.sim.schedule(v.node.sim.thinkTime(100), func() { v.endLockedPage(open) })
	})
}

func (v *visitor) endLockedPage(open *command.SessionOpen) {
	sim := v.node.sim
	held := &command.SessionExists{Header: command.ForKey(simKeyspace, open.Key), Token: open.Token}
	v.node.sendRequest(held, func(_ command.Result, err error) {
		if err == nil && !held.Response.Locked {
			v.fail("a late release has freed the lock")
		}
		v.months++
		commit := newPageEnd(open, v.months*monthMillis)
		if sim.random.IntN(2) == 0 {
			makeBookkeeping(commit, fmt.Sprint(sim.now))
		}
		v.sendEnd(commit, func() {
			if v.debtor != nil && sim.random.IntN(2) == 0 {
				v.poll()
			} else {
				v.scheduleLockedPage()
			}
		})
	})
}

func (v *visitor) poll() {
	open := newPageOpen(v.id, "")
	v.node.sendRequest(open, func(_ command.Result, err error) {
		if err != nil || !v.isRepetitionDue() { // the lock may be held, so a poll would prove nothing
			v.scheduleLockedPage()
			return
		}
		v.months++
		v.sendEnd(newPageEnd(open, v.months*monthMillis), v.scheduleLockedPage)
	})
}

func (v *visitor) sendEnd(commit *command.SessionCommit, next func()) {
	process := v.node.process
	v.debtor = nil
	v.endedAt = v.node.sim.now
	v.node.sendRequest(commit, func(r command.Result, err error) {
		if err == nil && r.Applied {
			v.debtor = process
		}
		next()
	})
}
