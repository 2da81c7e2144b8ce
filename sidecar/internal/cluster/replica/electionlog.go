package replica

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// electionCause is why a server became the leader of a group.
type electionCause struct {
	reason   string
	previous uint64 // the server that led before; 0 if it is unknown
}

// wonElections are the groups that this server has won for one cause since it last logged them.
type wonElections struct {
	electionCause
	groups []int
}

// electionCause explains the election that the replica has just won.
func (g *group) electionCause() electionCause {
	e := g.engine
	if offer := g.leadershipOffer; offer.from != 0 && offer.term+1 == g.term {
		previous := membership.ServerOf(offer.from)
		if e.headerOf(previous).Flags&flagIneligible != 0 {
			return electionCause{"transfer from a leader that is draining or on probation", previous}
		}
		return electionCause{"transfer to the preferred server, or from a diverged replica", previous}
	}
	switch previous := g.notice.leader; {
	case g.isFounder:
		return electionCause{reason: "bootstrap or accepted data loss"}
	case previous == 0:
		return electionCause{reason: "no leader since this server started"}
	case previous == e.id:
		return electionCause{"this server had lost its quorum, or its transfer failed", previous}
	default:
		return electionCause{"no heartbeats from the leader", previous}
	}
}

// recordElection counts an election that the replica has won, and queues it for logElections.
func (g *group) recordElection() {
	e := g.engine
	e.metrics.elections.Inc()
	cause := g.electionCause()
	g.isFounder = false
	i := slices.IndexFunc(e.unloggedElections, func(won wonElections) bool { return won.electionCause == cause })
	if i < 0 {
		i = len(e.unloggedElections)
		e.unloggedElections = append(e.unloggedElections, wonElections{electionCause: cause})
	}
	e.unloggedElections[i].groups = append(e.unloggedElections[i].groups, g.index)
}

// logElections logs one line per cause, because one event usually affects many groups.
func (e *Engine) logElections() {
	for _, won := range e.unloggedElections {
		previous := ""
		if won.previous != 0 {
			previous = e.nameOf(won.previous)
		}
		slices.Sort(won.groups)
		e.cfg.Log.Info("elected leader", "groups", won.groups, "cause", won.reason, "previous_leader", previous)
	}
	e.unloggedElections = nil
}
