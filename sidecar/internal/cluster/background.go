package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Most requests change nothing in their session, and end with a commit that only extends its lifetime
// and releases its lock. Two kinds of these are acknowledged before a quorum has them:
//
//   - A lock holder that needs no outcome gets its response from its own node. The lock stays held
//     until the leader has the commit, so no request that locks can overtake it.
//   - A touch without a lock gets its response from the leader, which knows whether the session has ended.
//
// The node then sends the commit, under one request ID, until a quorum has it. A leader that has
// executed it only waits for the quorum, and its successor executes it if it was lost.

// minBackgroundTimeout is for how long a commit is repeated, unless its lock has a longer lease. It must
// stay below command.MinBackgroundLifetime.
const minBackgroundTimeout = 30 * time.Second

// backgroundOutcome is the label of a metric.
type backgroundOutcome string

const (
	outcomeCommitted backgroundOutcome = "committed"
	outcomeRejected  backgroundOutcome = "rejected"   // the session has ended or has another holder, or the store is full
	outcomeFailed    backgroundOutcome = "failed"     // no quorum has confirmed it in time
	outcomeOverLimit backgroundOutcome = "over_limit" // its client has waited instead
)

var errUnconfirmed = command.Unavailablef("not executed: the session's previous request has not reached a quorum yet")

func isUnlockedTouch(c *command.SessionCommit) bool {
	return c.Touch && len(c.Token) == 0 && !c.Protect
}

// isUnconfirmed reports whether the leader, which has executed c, leaves the wait for a quorum to its sender.
func isUnconfirmed(c command.Command) bool {
	commit, isCommit := c.(*command.SessionCommit)
	return isCommit && commit.Provisional && commit.Response.Unconfirmed
}

// newRepetition returns a commit that is safe to execute long after c was acknowledged, and shares no
// memory with the client.
func newRepetition(c *command.SessionCommit) *command.SessionCommit {
	late := command.Clone(c)
	command.ResetResponse(late)
	late.Key = slices.Clone(c.Key)
	late.Token = slices.Clone(c.Token)
	late.Value = slices.Clone(c.Value)
	late.Label = slices.Clone(c.Label)
	late.Provisional = false
	late.KeepLongerTTL = true
	return late
}

// reduceToTouch keeps c from storing data or a label.
func reduceToTouch(c *command.SessionCommit) {
	c.Touch = true
	c.CreateIfMissing = false
	c.Value = nil
	c.Label = nil
}

// startBackgroundCommit fills in the response of a Background commit, and executes it concurrently. It
// returns false if the client has to wait instead.
func (ex *Executor) startBackgroundCommit(c *command.SessionCommit) bool {
	if isBulkWrite(c) || ex.hasNoQuorum(command.ShardOfKey(c.Key)) {
		return false
	}
	late := newRepetition(c)
	late.RequestID = ex.requestIDs.acquire(ex.runtime)
	if !ex.startRepeating(late) {
		ex.requestIDs.release(&late.Header)
		return false
	}
	c.Response = command.SessionCommitResponse{Released: true, Revision: c.Revision}
	if !c.Touch {
		c.Response.Revision = command.StaleRevision
	}
	return true
}

// touchProvisionally returns the leader's response to an unlocked touch, and has it confirmed concurrently.
func (ex *Executor) touchProvisionally(ctx context.Context, c *command.SessionCommit) (command.Result, error) {
	start, deadline := ex.runtime.Now(), ex.deadlineOf(ctx)
	c.RequestID = ex.requestIDs.acquire(ex.runtime)
	c.Provisional = true
	r, err := ex.executeWithRetry(ctx, c)
	needsQuorum := err == nil && isUnconfirmed(c)
	c.Provisional = false
	c.Response.Unconfirmed = false
	if !needsQuorum {
		ex.requestIDs.release(&c.Header)
		// Its client takes this for a logout, but the outage may have let the session expire.
		if err == nil && r.Reason == command.Destroyed && ex.runtime.Now().Sub(start) >= command.BackgroundCommitTime {
			ex.metrics.countBackground(outcomeFailed)
			ex.warnOfCommit(c, "failed to extend a session; it has expired or was destroyed while its group had no leader")
		}
		return r, err
	}
	late := newRepetition(c)
	reduceToTouch(late)
	c.RequestID = command.RequestID{} // it now belongs to late
	if ex.startRepeating(late) {
		return r, nil
	}
	defer ex.requestIDs.release(&late.Header)
	ctx, cancel := ex.runtime.WithDeadline(ctx, deadline)
	defer cancel()
	_, err = ex.executeWithRetry(ctx, late)
	return r, err
}

// startRepeating takes over c and its request ID, unless too many commits are pending.
func (ex *Executor) startRepeating(c *command.SessionCommit) bool {
	finish, isAdmitted := ex.background.add(c)
	if !isAdmitted {
		ex.metrics.countBackground(outcomeOverLimit)
		return false
	}
	ex.runtime.Go(func() {
		defer finish()
		defer ex.requestIDs.release(&c.Header)
		ctx, cancel := ex.runtime.WithDeadline(ex.background.ctx, ex.runtime.Now().Add(max(minBackgroundTimeout, c.Lease)))
		defer cancel()
		r, err := ex.completeCommit(ctx, c)
		ex.reportBackgroundCommit(c, r, err)
	})
	return true
}

// completeCommit executes c, and then does what its client would if the store has neither applied nor
// refused it, and has therefore kept the lock.
func (ex *Executor) completeCommit(ctx context.Context, c *command.SessionCommit) (command.Result, error) {
	r, err := ex.repeat(ctx, c)
	if err == nil && c.Response.Outcome == command.CommitNeedsBase {
		reduceToTouch(c) // bookkeeping gives way to a concurrent write
		c.RequestID.Seq++
		r, err = ex.repeat(ctx, c)
	}
	if err == nil && c.Release && !r.Applied && r.Status != command.Refused {
		c.RequestID.Seq++
		_, err = ex.repeat(ctx, &command.SessionRelease{Header: c.Header, Token: c.Token})
	}
	return r, err
}

// repeat is executeWithRetry until ctx is done, even while the group has no quorum.
func (ex *Executor) repeat(ctx context.Context, c command.Command) (command.Result, error) {
	for backoff := maxRetryBackoff; ; {
		changed := ex.routes.Changed()
		r, err := ex.executeWithRetry(ctx, c)
		mayPass := errors.Is(err, command.ErrUnavailable) || errors.Is(err, command.ErrOutcomeUnknown)
		if !mayPass || !ex.waitForLeader(ctx, &backoff, changed) {
			return r, err
		}
	}
}

func (ex *Executor) reportBackgroundCommit(c *command.SessionCommit, r command.Result, err error) {
	switch {
	case err != nil:
		ex.metrics.countBackground(outcomeFailed)
		ex.warnOfCommit(c, "failed to commit an unchanged session; it may expire early, and stay locked until its lease ends", "error", err)
	case r.Applied:
		ex.metrics.countBackground(outcomeCommitted)
	default:
		ex.metrics.countBackground(outcomeRejected)
		if r.Reason == command.Full { // the other reasons mean that the commit is no longer needed
			ex.warnOfCommit(c, "session write rejected", "reason", r.Reason.String())
		}
	}
}

func (ex *Executor) warnOfCommit(c *command.SessionCommit, message string, cause ...any) {
	ex.limitedLog.Warn(message, append([]any{"session", command.HandleOf(c.Key), "tenant", c.Keyspace.Tenant}, cause...)...)
}

func (ex *Executor) hasNoQuorum(shard int) bool {
	return ex.routes.Route(membership.GroupOf(shard)).NoQuorum
}

// awaitConfirmations keeps this node's commands on a session in order. A late release could otherwise
// free a lock that its token has acquired again, and a listing would show the lock of a request that has ended.
func (ex *Executor) awaitConfirmations(ctx context.Context, pending []*pendingSession) error {
	lacksQuorum := func(session *pendingSession) bool { return ex.hasNoQuorum(session.shard) }
	if slices.ContainsFunc(pending, lacksQuorum) {
		return command.ErrNoQuorum
	}
	ex.waitForAll(ctx, pending)
	switch {
	case ctx.Err() == nil:
		return nil
	case slices.ContainsFunc(pending, lacksQuorum):
		return command.ErrNoQuorum
	}
	return errUnconfirmed
}

func (ex *Executor) waitForAll(ctx context.Context, pending []*pendingSession) {
	for _, session := range pending {
		ex.runtime.Wait(ctx, session.done)
	}
}

// FinishBackgroundCommits blocks until the commits that this node has acknowledged have a quorum. Those
// that lack one when ctx is done fail. Later commits wait for their quorum.
func (ex *Executor) FinishBackgroundCommits(ctx context.Context) {
	pending := ex.background.close()
	ex.waitForAll(ctx, pending)
	ex.background.cancel()
	ex.waitForAll(context.WithoutCancel(ctx), pending) // until their failures are logged
}
