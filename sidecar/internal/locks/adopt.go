package locks

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// livenessPollInterval is how often the holder of an adopted lock is probed. A probe is one fcntl.
const livenessPollInterval = 20 * time.Millisecond

// adoptedLock is a grant that a client of this node received before the daemon restarted.
type adoptedLock struct {
	lockID
	holder     command.Holder
	acquiredAt time.Time
}

// AdoptLocks takes over the bound locks that this node's clients acquired before the daemon
// restarted. A process that is busy under a lock sends no requests, so it cannot be expected to
// reconnect within its lease. Config.IsLockNeeded stands in for its connection: the lock is renewed
// while it is needed, and released as soon as it is not.
//
// AdoptLocks returns when all of those locks have ended, or when ctx is done.
func (l *Locker) AdoptLocks(ctx context.Context) {
	var adopted sync.WaitGroup
	defer adopted.Wait()
	locks, now := l.listHeldLocks(ctx)
	for _, lock := range locks {
		id := lockID{keyspace: lock.Keyspace, session: lock.Session, key: lock.Name}
		if lock.Session {
			id.key = lock.SessionID
		}
		for _, holder := range lock.Holders {
			if !holder.Bound {
				continue
			}
			a := &adoptedLock{lockID: id, holder: holder, acquiredAt: time.Now().Add(-Milliseconds(max(0, now-holder.Since)))}
			adopted.Go(func() { l.superviseAdopted(ctx, a) })
		}
	}
}

// listHeldLocks also returns the store's time. It retries until ctx is done, because a cluster may
// not have a quorum yet.
func (l *Locker) listHeldLocks(ctx context.Context) (locks []command.LockInfo, now int64) {
	for {
		list := &command.ListHeldLocks{Limit: math.MaxInt32, RevealSessions: true}
		r, err := l.executeAndNotify(ctx, list)
		if err == nil {
			return list.Response.Locks, r.Now
		}
		l.cfg.Log.Debug("failed to list the locks from before the restart, retrying", "error", err)
		if err := l.sleep(ctx, adoptRetryInterval, nil); err != nil {
			return nil, 0
		}
	}
}

// adoptRetryInterval is short, because nobody renews the leases in the meantime.
const adoptRetryInterval = 100 * time.Millisecond

// superviseAdopted ignores holders of unknown liveness, which include those of other nodes.
func (l *Locker) superviseAdopted(ctx context.Context, a *adoptedLock) {
	var renewAt time.Time
	for {
		needed, known := l.cfg.IsLockNeeded(a.keyspace.Tenant, &a.holder)
		delay := livenessPollInterval
		switch {
		case !known:
			return
		case !needed:
			err := l.releaseAdopted(ctx, a)
			if err == nil {
				return
			}
			l.cfg.Log.Debug("failed to release a lock from before the restart, retrying", "error", err)
			delay = releaseRetryInterval
		case !time.Now().Before(renewAt):
			next, isRenewable := l.renewAdopted(ctx, a)
			if !isRenewable {
				return
			}
			renewAt = time.Now().Add(next)
		}
		if err := l.sleep(ctx, delay, nil); err != nil {
			return
		}
	}
}

// renewAdopted returns the delay until the next renewal, unless the grant has ended or has reached
// its maximum hold time.
func (l *Locker) renewAdopted(ctx context.Context, a *adoptedLock) (next time.Duration, isRenewable bool) {
	lease := min(l.cfg.Lease, l.maxHold(a.session)-time.Since(a.acquiredAt))
	if lease < time.Millisecond {
		return 0, false
	}
	r, err := l.executeAndNotify(ctx, a.renewCommand(lease))
	if err != nil {
		l.logRenewalFailure(a.lockID, err)
		return min(lease/3, renewRetryInterval), true
	}
	return lease / 3, r.Status != command.Refused
}

// renewCommand selects a named lock's grant by its fencing token, because applications choose the
// tokens of named locks and may use them again.
func (a *adoptedLock) renewCommand(lease time.Duration) command.Command {
	if a.session {
		return holdID{lockID: a.lockID, token: a.holder.Token}.renewCommand(lease)
	}
	return &command.LockRenew{Header: a.header(), FencingToken: a.holder.FencingToken, Lease: lease}
}

func (a *adoptedLock) revokeCommand() command.Command {
	if a.session {
		return holdID{lockID: a.lockID, token: a.holder.Token}.revokeCommand()
	}
	return &command.LockForceRelease{Header: a.header(), FencingToken: a.holder.FencingToken}
}

func (a *adoptedLock) header() command.Header { return command.ForKey(a.keyspace, []byte(a.key)) }

// releaseAdopted releases a grant, unless it has already ended.
func (l *Locker) releaseAdopted(ctx context.Context, a *adoptedLock) error {
	r, err := l.executeAndNotify(ctx, a.revokeCommand())
	if !wasExecuted(err) {
		return err
	}
	if r.Applied {
		l.cfg.Metrics.Abandoned.Inc()
		l.cfg.Log.Info("released lock abandoned during daemon downtime",
			"lock", a.logValue(), "tenant", a.keyspace.Tenant, "pid", a.holder.Client.PID, "route", a.holder.Client.Route)
	}
	return nil
}
