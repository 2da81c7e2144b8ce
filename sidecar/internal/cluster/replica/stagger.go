package replica

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// A large entry holds up its group until it is committed, and all followers share the leader's link.
// The leader therefore sends it to a quorum first, and withholds it from the others.

const (
	minStaggeredBytes = 1 << 20
	// maxWithholdTicks bounds the harm if the leader has picked a slow follower.
	maxWithholdTicks = 10
)

// withheldAppends are the appends for one follower, starting with a large one.
type withheldAppends struct {
	messages  []envelope
	untilTick int
}

// withholdAppend reports whether a MsgApp has been put off.
func (g *group) withholdAppend(m *envelope) bool {
	w := &g.follower(m.GetTo()).withheld
	if len(w.messages) == 0 {
		if m.dataSize() < minStaggeredBytes || g.isInFastestQuorum(m.GetTo()) {
			return false
		}
		w.untilTick = g.engine.ticks + maxWithholdTicks
	}
	w.messages = append(w.messages, *m)
	return true
}

// isInFastestQuorum reports whether a follower is among those that are likely to commit an entry
// first. It is true for all of them during a change of the voters.
func (g *group) isInFastestQuorum(id uint64) bool {
	e := g.engine
	voters := g.log.conf.GetVoters()
	candidates := slices.DeleteFunc(slices.Clone(voters), func(voter uint64) bool {
		server := membership.ServerOf(voter)
		return voter == g.replicaID || !e.isAlive(server) || g.follower(voter).diverged || !e.isTrusted(server)
	})
	needed := len(voters) / 2
	if len(candidates) < needed || len(g.log.conf.GetVotersOutgoing()) > 0 {
		return true
	}
	slices.SortStableFunc(candidates, func(a, b uint64) int { return cmp.Compare(g.progress(b).Match, g.progress(a).Match) })
	return slices.Contains(candidates[:needed], id)
}

// sendWithheldAppends sends the appends whose large entry is committed or overdue.
func (g *group) sendWithheldAppends() {
	for i := range g.followers {
		w := &g.followers[i].withheld
		if len(w.messages) == 0 {
			continue
		}
		first := w.messages[0]
		isCommitted := g.log.hardState.GetCommit() >= first.GetIndex()+uint64(len(first.GetEntries()))
		if !isCommitted && g.engine.ticks < w.untilTick {
			continue
		}
		for k := range w.messages {
			g.engine.enqueueRaft(membership.ServerOf(g.followers[i].id), &w.messages[k])
		}
		w.messages = nil
	}
}
