package replica

// storeState describes how a group's shards in the local store relate to its log. The values are
// persisted.
type storeState uint8

const (
	// storeEmpty means that the server has no replica of the group.
	// Invariant: once the server belongs to a cluster, the shards are empty.
	storeEmpty storeState = iota

	// storeConsistent means that the shards hold the effects of the applied entries, and possibly of
	// later ones up to storeStatus.Ahead.
	// Invariant: every write in the shards is in the log, or is buffered for proposal.
	storeConsistent

	// storeDiverged means that the shards may hold writes that are in no log, or part of a snapshot.
	// A replica enters it when it loses leadership with unproposed writes, when a new leader
	// overwrites entries that it has executed, when its checksum is outvoted, and when it starts to
	// install a snapshot. It leaves it by finishing an installation; see also Engine.AcceptDataLoss.
	// Invariant: a diverged replica executes no commands and supplies no snapshots.
	storeDiverged
)

// storeStatus is a storeState with its parameter.
type storeStatus struct {
	State storeState `cbor:"1,keyasint,omitempty"`
	// Ahead is the last entry whose writes consistent shards may contain, applied or not.
	Ahead position `cbor:"2,keyasint,omitzero"`
}

func consistentUpTo(ahead position) storeStatus {
	return storeStatus{State: storeConsistent, Ahead: ahead}
}

// isOverwrittenBy reports whether a new entry replaces one whose writes the shards may contain.
func (s storeStatus) isOverwrittenBy(entry position) bool {
	return s.State == storeConsistent && entry.Index <= s.Ahead.Index && entry.Term > s.Ahead.Term
}
