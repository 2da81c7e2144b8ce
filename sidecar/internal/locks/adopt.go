package locks

import (
	"context"
	"math"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// AdoptLocks renews the bound named locks that this node's clients acquired before the daemon
// restarted, for as long as Config.IsLockNeeded reports that they need them. A process that is busy
// under a lock sends no requests, so it cannot be expected to reconnect within its lease.
//
// AdoptLocks returns when none of those locks needs renewal, or when ctx is done.
func (l *Locker) AdoptLocks(ctx context.Context) {
	var adopted sync.WaitGroup
	defer adopted.Wait()
	for _, lock := range l.listHeldLocks(ctx) {
		for _, hold := range lock.Holders {
			if !lock.Session && hold.Bound {
				adopted.Go(func() { l.renewAdopted(ctx, &lock, &hold) })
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

// renewAdopted only renews. A lock that is no longer needed expires, or is released as soon as
// another client requests it.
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
