package locks

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// AdoptLocks renews the bound named locks that this node's clients acquired before the daemon
// restarted, for as long as Config.IsLockNeeded reports that they need them. A process that is busy
// under a lock sends no requests, so it cannot be expected to reconnect within its lease.
//
// In a cluster it also releases named and session locks as soon as they are no longer needed,
// because a contender on another node cannot probe this node's clients.
//
// AdoptLocks returns when none of those locks needs attention, or when ctx is done.
func (l *Locker) AdoptLocks(ctx context.Context) {
	var adopted sync.WaitGroup
	defer adopted.Wait()
	for _, lock := range l.listHeldLocks(ctx) {
		for _, hold := range lock.Holders {
			if !lock.Session && hold.Bound {
				adopted.Go(func() { l.renewAdopted(ctx, &lock, &hold) })
			}
			if hold.Bound && l.cfg.PollInterval > 0 {
				adopted.Go(func() { l.releaseAdoptedOnExit(ctx, &lock, &hold) })
			}
		}
	}
}

// listHeldLocks retries until ctx is done, because a cluster may not have a quorum yet.
func (l *Locker) listHeldLocks(ctx context.Context) []command.LockInfo {
	for {
		list := &command.ListHeldLocks{Limit: math.MaxInt32}
		_, err := l.executeAndNotify(ctx, list)
		if err == nil {
			return list.Response.Locks
		}
		l.cfg.Log.Debug("failed to list the locks from before the restart, retrying", "error", err)
		if err := l.sleep(ctx, renewRetryInterval, nil); err != nil {
			return nil
		}
	}
}

// renewAdopted only renews. A lock that is no longer needed expires, unless it is released
// by releaseAdoptedOnExit or because another client requests it.
func (l *Locker) renewAdopted(ctx context.Context, lock *command.LockInfo, hold *command.Holder) {
	for {
		if needed, _ := l.cfg.IsLockNeeded(lock.Keyspace.Tenant, hold); !needed {
			return
		}
		renew := &command.LockRenew{
			Header:       command.ForKey(lock.Keyspace, []byte(lock.Name)),
			FencingToken: hold.FencingToken,
			Lease:        l.cfg.Lease,
		}
		interval := l.cfg.Lease / 3
		r, err := l.executeAndNotify(ctx, renew)
		if err != nil {
			l.logRenewalFailure(lockIDOf(renew), err)
			interval = min(interval, renewRetryInterval)
		}
		if r.Status == command.Refused {
			return
		}
		if err := l.sleep(ctx, interval, nil); err != nil {
			return
		}
	}
}

// livenessPollInterval is how often the holder of an adopted lock is probed. A probe is one fcntl.
const livenessPollInterval = 20 * time.Millisecond

// releaseAdoptedOnExit waits until the holder no longer needs its lock, and then releases it. It
// ignores holders of unknown liveness, which include those of other nodes.
func (l *Locker) releaseAdoptedOnExit(ctx context.Context, lock *command.LockInfo, hold *command.Holder) {
	for {
		needed, known := l.cfg.IsLockNeeded(lock.Keyspace.Tenant, hold)
		if !known {
			return
		}
		interval := livenessPollInterval
		if !needed {
			err := l.releaseAdopted(ctx, lock, hold)
			if err == nil {
				return
			}
			l.cfg.Log.Debug("failed to release a lock from before the restart, retrying", "error", err)
			interval = releaseRetryInterval
		}
		if err := l.sleep(ctx, interval, nil); err != nil {
			return
		}
	}
}

// releaseAdopted releases a grant, unless it has ended or is no longer bound to the same client.
func (l *Locker) releaseAdopted(ctx context.Context, lock *command.LockInfo, hold *command.Holder) error {
	lookup := lock.Lookup()
	if _, err := l.executeAndNotify(ctx, lookup); err != nil {
		return err
	}
	isSameGrant := func(h command.Holder) bool {
		return h.FencingToken == hold.FencingToken && h.Bound && h.Client.LivenessID == hold.Client.LivenessID
	}
	isStillHeld := slices.ContainsFunc(lookup.Response.Locks, func(current command.LockInfo) bool {
		return current.Keyspace == lock.Keyspace && slices.ContainsFunc(current.Holders, isSameGrant)
	})
	if !isStillHeld {
		return nil
	}
	if _, err := l.executeAndNotify(ctx, lock.Revoke(hold.FencingToken)); err != nil {
		return err
	}
	logName := lock.Name // a session is listed by its handle
	if !lock.Session {
		logName = TruncateForLog(lock.Name)
	}
	l.reportRecoveredRelease(logName, lock.Keyspace.Tenant, hold)
	return nil
}
