package replica

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The network may deliver a forwarded command after its sender has given up on it. A leader rejects
// such an attempt once it has seen any later one from that sender. An attempt is valid in one term
// only, so none of this needs to be replicated.

var (
	errWrongTerm      = command.Unavailablef("not executed: the request was sent to the leader of another term")
	errPastDeadline   = command.Unavailablef("not executed: the request arrived after its deadline")
	errAbandoned      = command.Unavailablef("not executed: the request was overtaken by a later one")
	errEarlierAttempt = command.Unavailablef("not executed: an earlier request for the key is still running")
)

// attemptOrder orders the attempts of one term. It is safe for concurrent use.
type attemptOrder struct {
	mu      sync.Mutex
	fences  map[uint64]fence  // by sender
	running []command.Command // the mutations that were admitted, but not applied yet
}

// fence rejects the attempts that a sender has numbered below it.
type fence struct {
	number    int64
	expiresAt int64 // group time by which all of them are past their deadline
}

// admit returns nil if an attempt may be applied now. A mutation is then running until finish.
func (o *attemptOrder) admit(c command.Command, mutates bool, now int64) error {
	a := c.Head().Attempt
	o.mu.Lock()
	defer o.mu.Unlock()
	current := o.fences[a.Sender]
	if now >= current.expiresAt {
		current = fence{}
	}
	if a.Number < current.number {
		return errAbandoned
	}
	if isRecent := a.Number-a.Fence <= RequestTimeout.Milliseconds(); isRecent && a.Fence > current.number {
		o.raiseFence(a, now)
	}
	for _, other := range o.running {
		earlier := other.Head().Attempt
		if earlier.Sender == a.Sender && earlier.Number < a.Fence && mayConflict(c, other) {
			return errEarlierAttempt
		}
	}
	if mutates {
		o.running = append(o.running, c)
	}
	return nil
}

func (o *attemptOrder) raiseFence(a *command.Attempt, now int64) {
	if o.fences == nil {
		o.fences = make(map[uint64]fence)
	}
	maps.DeleteFunc(o.fences, func(_ uint64, f fence) bool { return now >= f.expiresAt })
	o.fences[a.Sender] = fence{number: a.Fence, expiresAt: now + 2*RequestTimeout.Milliseconds()}
}

func (o *attemptOrder) finish(c command.Command) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running = slices.DeleteFunc(o.running, func(other command.Command) bool { return other == c })
}

func finishAttempt(c command.Command, leaderships []*leadership) {
	for _, l := range leaderships {
		l.attempts.finish(c)
	}
}

// mayConflict reports whether the order of two commands can matter.
func mayConflict(a, b command.Command) bool {
	if a.Op().SingleKey() && b.Op().SingleKey() {
		return bytes.Equal(a.Head().Key, b.Head().Key)
	}
	isBatch := a.Op() == command.OpBatch || b.Op() == command.OpBatch // its members may have any target
	return isBatch || a.Op().Properties().Target == b.Op().Properties().Target
}

// admitAttempt checks a forwarded command against the term and the clock of one of its groups.
func (g *gate) admitAttempt(l *leadership, c command.Command, mutates bool) error {
	if g.engine.cfg.failpoints.unorderedAttempts {
		return nil
	}
	targets := c.Head().Attempt.Targets
	i := slices.IndexFunc(targets, func(t command.AttemptTarget) bool { return t.Group == g.index })
	if i < 0 || targets[i].Term != l.term {
		return errWrongTerm
	}
	now := g.clock.now(g.engine.cfg.Clock())
	if mutates && now > targets[i].Deadline {
		return errPastDeadline
	}
	return l.attempts.admit(c, mutates, now)
}

// CheckAttempt returns an error that wraps command.ErrUnavailable if an operator's request to the
// leader of MembershipGroup is stale.
func (e *Engine) CheckAttempt(attempt *command.Attempt) error {
	g := e.gateOf(MembershipGroup)
	l := g.leadership.Load()
	if l == nil {
		return errNotLeader
	}
	c := &command.Batch{Header: command.Header{Attempt: attempt}}
	defer l.attempts.finish(c)
	return g.admitAttempt(l, c, true)
}
