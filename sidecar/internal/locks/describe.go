package locks

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// DescribeHolder describes the holder of a lock to clients. now is the Unix time in milliseconds.
func DescribeHolder(h *command.Holder, now int64) wire.Pairs {
	return wire.Fields(
		"pid", h.Client.PID, "sapi", h.Client.SAPI, "script", h.Client.Script, "held_ms", max(0, now-h.Since),
		"fencing_token", h.FencingToken,
	)
}

// DescribeLock describes a held lock and its holders to operators.
func DescribeLock(l command.LockInfo, now int64) wire.Pairs {
	kind := "lock"
	namespace := command.Namespace{Prefix: l.Keyspace.Bucket}
	if l.Session {
		kind = "session"
		namespace = l.Keyspace.Namespace()
	}
	holders := make([]wire.Pairs, 0, len(l.Holders))
	for i := range l.Holders {
		holders = append(holders, describeHolderWithLease(&l.Holders[i], now))
	}
	row := wire.Fields(
		"kind", kind, "name", l.Name, "tenant", l.Keyspace.Tenant, "bucket", namespace.Prefix, "shared", l.Shared,
		"holders", holders,
	)
	if l.Session {
		row = append(row, wire.Pair{Key: "user", Value: namespace.User})
	}
	return row
}

// describeHolderWithLease extends DescribeHolder for operators. lease_left_ms is omitted if the
// lease never expires.
func describeHolderWithLease(h *command.Holder, now int64) wire.Pairs {
	row := append(DescribeHolder(h, now), wire.Pair{Key: "bound", Value: h.Bound})
	if h.Until != 0 {
		row = append(row, wire.Pair{Key: "lease_left_ms", Value: h.Until - now})
	}
	return row
}

// DescribeSession describes a session record to operators.
func DescribeSession(s command.SessionInfo, now int64) wire.Pairs {
	row := wire.Fields(
		"handle", string(s.Handle), "tenant", s.Keyspace.Tenant, "user", s.Keyspace.Namespace().User,
		"prefix", s.Keyspace.Namespace().Prefix, "size", s.Size,
		"ttl_ms", s.ExpiresAt-now, "locked", s.Locked,
	)
	if s.Label != "" {
		row = append(row, wire.Pair{Key: "label", Value: s.Label})
	}
	return row
}
