package locks

import (
	"context"
	"math"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// AdoptLocks renews the bound named locks that this host's clients acquired before the daemon
// restarted, for as long as Config.Needed reports that they need them. A process that is busy under
// a lock sends no requests, so it cannot be expected to reconnect within its lease.
//
// AdoptLocks returns when all those locks have ended, or when ctx is done.
func (l *Locker) AdoptLocks(ctx context.Context) {
	var adopted sync.WaitGroup
	defer adopted.Wait()
	for _, lock := range l.listHeld(ctx) {
		for _, hold := range lock.Holds {
			if !lock.Session && hold.Bound {
				adopted.Go(func() { l.renewAdopted(ctx, &lock, &hold) })
			}
		}
	}
}

// listHeld retries until ctx is done, because a cluster may not have a quorum yet.
func (l *Locker) listHeld(ctx context.Context) []command.LockInfo {
	for {
		list := &command.ListHeldLocks{Limit: math.MaxInt32}
		_, err := l.do(ctx, list)
		if err == nil {
			return list.Response.Locks
		}
		l.cfg.Log.Debug("failed to list the locks from before the restart, retrying", "error", err)
		if err := l.pause(ctx, renewalPause, nil); err != nil {
			return nil
		}
	}
}

// renewAdopted only renews. A lock that is no longer needed expires, or is released as soon as
// another client requests it.
func (l *Locker) renewAdopted(ctx context.Context, lock *command.LockInfo, hold *command.Hold) {
	for {
		if needed, _ := l.cfg.Needed(lock.Keyspace.Tenant, hold); !needed {
			return
		}
		renew := &command.LockRenew{
			Header:       command.ForKey(lock.Keyspace, []byte(lock.Name)),
			FencingToken: hold.FencingToken,
			Lease:        l.cfg.Lease,
		}
		interval := l.cfg.Lease / 3
		r, err := l.do(ctx, renew)
		if err != nil {
			l.notRenewed(nameOf(renew), err)
			interval = min(interval, renewalPause)
		}
		if r.Status == command.Refused {
			return
		}
		if err := l.pause(ctx, interval, nil); err != nil {
			return
		}
	}
}
