package store

import "math"

// Rebase converts a snapshot record for a store that continues without the rest of its cluster. The
// record's times are on a clock that is offset ms ahead of the local one, which reads now.
//
// Remaining lifetimes are preserved. The revision counters advance to the old clock's present,
// because the cluster may have issued revisions that this store never received. For the same
// reason, the fencing history of sessions that the store lacks counts as purged.
func Rebase(b []byte, now, offset int64) ([]byte, error) {
	r, err := decodeRecord(b)
	if err != nil {
		return nil, err
	}
	r.shiftTimes(-offset)
	if r.kind == recShardState {
		r.state.revision = r.state.maxRevision(now + offset)
		r.state.maxPurgedToken = r.state.revision
	}
	return r.append(nil), nil
}

// ShiftTimes adds ms to the times in a record of a snapshot or a dump.
func ShiftTimes(b []byte, ms int64) ([]byte, error) {
	r, err := decodeRecord(b)
	if err != nil {
		return nil, err
	}
	r.shiftTimes(ms)
	return r.append(nil), nil
}

func shiftTime(t, ms int64) int64 {
	switch {
	case t == 0, t == math.MaxInt64: // never
		return t
	case ms > 0:
		return saturatingAdd(t, ms)
	}
	return max(1, t+ms)
}

func (r *record) shiftTimes(ms int64) {
	shift := func(times ...*int64) {
		for _, t := range times {
			*t = shiftTime(*t, ms)
		}
	}
	switch r.kind {
	case recSessionData:
		sess := r.session
		shift(&sess.expiresAt, &sess.tombstoneUntil)
		if sess.holder != nil {
			shift(&sess.holder.acquiredAt, &sess.holder.expiresAt)
		}
	case recLockGrant:
		shift(&r.holders[0].acquiredAt, &r.holders[0].expiresAt)
	case recValue, recHash, recShardState:
		shift(&r.expiresAt)
	}
}
