package locks

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// DescribeHolder describes the holder of a lock to clients. now is the Unix time in milliseconds.
func DescribeHolder(h *command.Holder, now int64) wire.Holder {
	return wire.Holder{
		PID:          h.Client.PID,
		SAPI:         h.Client.SAPI,
		Route:        h.Client.Route,
		HeldMillis:   max(0, now-h.Since),
		FencingToken: h.FencingToken,
	}
}

// DescribeLock describes a held lock and its holders to operators.
func DescribeLock(l command.LockInfo, now int64) wire.HeldLock {
	kind := "lock"
	bucket := l.Keyspace.Bucket
	if l.Session {
		kind = "session"
		bucket = l.Keyspace.Namespace().Prefix
	}
	holders := make([]wire.HolderWithLease, len(l.Holders))
	for i := range l.Holders {
		holders[i] = describeHolderWithLease(&l.Holders[i], now)
	}
	return wire.HeldLock{
		Kind:    kind,
		Name:    l.Name,
		Tenant:  l.Keyspace.Tenant,
		Bucket:  bucket,
		Shared:  l.Shared,
		Holders: holders,
		User:    l.Owner,
	}
}

func describeHolderWithLease(h *command.Holder, now int64) wire.HolderWithLease {
	holder := wire.HolderWithLease{Holder: DescribeHolder(h, now), Bound: h.Bound}
	if h.Until != 0 {
		holder.LeaseLeftMillis = new(h.Until - now)
	}
	return holder
}

// DescribeSession describes a session record to operators.
func DescribeSession(s command.SessionInfo, now int64) wire.SessionRow {
	return wire.SessionRow{
		Handle:    string(s.Handle),
		Tenant:    s.Keyspace.Tenant,
		User:      s.Owner,
		Prefix:    s.Keyspace.Bucket,
		Size:      s.Size,
		TTLMillis: s.ExpiresAt - now,
		Locked:    s.Locked,
		Label:     s.Label,
	}
}
