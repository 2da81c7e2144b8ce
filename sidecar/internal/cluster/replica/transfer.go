package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// leaderTransfer is the state of a leadership transfer.
type leaderTransfer struct {
	target    uint64 // 0 if no transfer is in progress
	startedAt int64  // ms
	requested bool   // TransferLeader has been called
	retryAt   int64  // earliest start of the next transfer, ms
}

const (
	transferTimeout = time.Second
	transferBackoff = 10 * time.Second // after a failed transfer

	// transferTTL is how long after the start of a transfer its MsgTimeoutNow and vote requests
	// are accepted. A later election could overlap the old leader's resumed lease.
	transferTTL = 2 * time.Second

	// leaseResumeDelay is how long after the start of a failed transfer the leader does without a
	// lease. A voter may have acknowledged a heartbeat just before it voted for the target.
	leaseResumeDelay = transferTTL + leaseDuration
)

// Drain transfers leadership to other servers in preparation for a shutdown. The server keeps its
// replicas. It returns an error if it still leads a group with other voters when ctx is done.
func (e *Engine) Drain(ctx context.Context) error {
	e.post(func() { e.draining = true })
	ticker := time.NewTicker(drainPollInterval)
	defer ticker.Stop()
	for leading := e.countTransferable(); leading > 0; leading = e.countTransferable() {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("cannot transfer leadership of %d groups; their keys are unavailable until another server is elected", leading)
		}
	}
	return nil
}

const drainPollInterval = 20 * time.Millisecond

// countTransferable returns the number of groups that this server leads and that have other voters.
func (e *Engine) countTransferable() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.countGroups(func(g *group) bool { return g.leadership.Load() != nil && len(g.log.conf.GetVoters()) > 1 })
}

// maybeTransferLeadership starts a transfer if a preferred voter is ready to lead, or if this
// server is ineligible.
func (g *group) maybeTransferLeadership() {
	now := g.engine.cfg.Clock()
	l := g.leadership.Load()
	if l == nil || g.transfer.target != 0 {
		return
	}
	if now-g.transfer.startedAt > leaseResumeDelay.Milliseconds() {
		l.leaseRevoked.Store(false)
	}
	// A follower cannot campaign until it has applied the latest configuration.
	if now < g.transfer.retryAt || g.engine.ticks-g.confChangedTick < maintenanceTicks {
		return
	}
	if target := g.selectLeader(now); target != g.replicaID && g.drainReadLeases() {
		l.closed.Store(true)
		g.transfer = leaderTransfer{target: target, startedAt: now}
		g.advanceTransfer(l)
	}
}

// selectLeader returns the most preferred voter that is ready to lead, or else this replica.
func (g *group) selectLeader(now int64) uint64 {
	e := g.engine
	voters := g.log.conf.GetVoters()
	candidates := g.placedServers()
	disqualifying := flagIneligible | flagReceivingSnapshot
	if !e.isEligibleToLead() { // urgent, so a misplaced or busy voter will do
		candidates = slices.Concat(candidates, voters)
		disqualifying = flagIneligible
	}
	for _, candidate := range candidates {
		server := membership.ServerOf(candidate)
		switch id := replicaOnServer(server, voters); {
		case id == g.replicaID:
			if e.isEligibleToLead() {
				return id
			}
		case g.isHealthy(id) && now-g.follower(id).lastContact < aliveTicks*Tick.Milliseconds() &&
			e.headerOf(server).Flags&disqualifying == 0:
			return id
		}
	}
	return g.replicaID
}

// advanceTransfer asks Raft to transfer leadership once all local commands have committed. On
// timeout it resumes accepting commands.
func (g *group) advanceTransfer(l *leadership) {
	now := g.engine.cfg.Clock()
	switch {
	case now-g.transfer.startedAt > transferTimeout.Milliseconds():
		g.transfer = leaderTransfer{startedAt: g.transfer.startedAt, retryAt: now + transferBackoff.Milliseconds()}
		l.closed.Store(false)
	case !g.transfer.requested && g.activeCommands.Load() == 0 && !g.pending.hasRecords() && len(g.uncommitted) == 0:
		g.transfer.requested = true
		l.leaseRevoked.Store(true)
		g.raft.TransferLeader(g.transfer.target)
		g.engine.scheduleGroup(g)
	}
}

// isTransferExpired reports whether a message's leadership transfer is too old to act on. A replica
// that does not know the group's time must assume so.
func (g *group) isTransferExpired(m *envelope) bool {
	return !g.clock.synchronized || g.clock.now(g.engine.cfg.Clock())-m.sentAt > transferTTL.Milliseconds()
}
