package cluster

// This file is the schema of the control messages between nodes; packet.go has that of the Raft
// messages. Each control message is a CBOR map with integer keys.
// Decoders ignore unknown keys, and an absent field has its zero value. Keys are permanent: never
// change or reuse one. See docs/decisions/tagged-encoding.md.

// packetHeader describes the sender of a packet.
type packetHeader struct {
	Flags       nodeFlags `cbor:"1,keyasint,omitempty"`
	ClusterUUID uint64    `cbor:"2,keyasint,omitempty"`
}

// nodeFlags describes the sender of a packet.
type nodeFlags uint64

const (
	flagBootstrapped      nodeFlags = 1 << iota // has or had replicas
	flagIneligible                              // should not lead: draining or degraded
	flagLeaving                                 // is being drained of replicas
	flagHasData                                 // has data, so it should bootstrap the cluster
	flagForcedRecovery                          // takes part in a forced recovery
	flagReceivingSnapshot                       // is receiving snapshots, so it responds slowly
)

// item is a message about one Raft group. Exactly one pointer is set. An item of a type that was
// added by a newer version decodes with none set and is ignored.
type item struct {
	Group           int               `cbor:"1,keyasint,omitempty"`
	Leadership      *leadershipNotice `cbor:"3,keyasint,omitempty"`
	Route           *routeHint        `cbor:"4,keyasint,omitempty"`
	Invite          *replicaInvite    `cbor:"5,keyasint,omitempty"`
	Accept          *replicaAccept    `cbor:"6,keyasint,omitempty"`
	SnapshotRequest *snapshotRequest  `cbor:"7,keyasint,omitempty"`
	SnapshotChunk   *snapshotChunk    `cbor:"8,keyasint,omitempty"`
	Bootstrap       *groupConfig      `cbor:"9,keyasint,omitempty"` // the initial configuration
	Evict           *evictionRequest  `cbor:"10,keyasint,omitempty"`
	Removal         *removalNotice    `cbor:"11,keyasint,omitempty"`
	Claim           *logPosition      `cbor:"12,keyasint,omitempty"` // the end of the sender's log
}

// logPosition is the encoded form of a position.
type logPosition struct {
	Index uint64 `cbor:"1,keyasint,omitempty"`
	Term  uint64 `cbor:"2,keyasint,omitempty"`
}

// groupConfig is the encoded form of a Raft configuration.
type groupConfig struct {
	Voters         []uint64 `cbor:"1,keyasint,omitempty"`
	Learners       []uint64 `cbor:"2,keyasint,omitempty"`
	VotersOutgoing []uint64 `cbor:"3,keyasint,omitempty"`
	LearnersNext   []uint64 `cbor:"4,keyasint,omitempty"`
	AutoLeave      bool     `cbor:"5,keyasint,omitempty"`
}

// leadershipNotice announces that the sender leads the group.
type leadershipNotice struct {
	Term          uint64      `cbor:"1,keyasint,omitempty"`
	ReplicaStatus uint64      `cbor:"2,keyasint,omitempty"` // of the receiver's replica
	Config        groupConfig `cbor:"3,keyasint"`
}

// routeHint names the group's leader, from which the receiver may be partitioned.
type routeHint struct {
	Leader uint64 `cbor:"1,keyasint,omitempty"`
	Term   uint64 `cbor:"2,keyasint,omitempty"`
}

// replicaInvite asks the receiver to create a replica.
type replicaInvite struct {
	Term          uint64 `cbor:"1,keyasint,omitempty"`
	LastReplicaID uint64 `cbor:"2,keyasint,omitempty"`
}

// replicaAccept is the response to a replicaInvite.
type replicaAccept struct {
	ReplicaID uint64 `cbor:"1,keyasint,omitempty"`
}

// snapshotRequest asks the leader for the next chunk of a snapshot.
type snapshotRequest struct {
	TransferID uint64 `cbor:"1,keyasint,omitempty"`
	Term       uint64 `cbor:"2,keyasint,omitempty"`
	Applied    uint64 `cbor:"3,keyasint,omitempty"`
	Shard      uint64 `cbor:"4,keyasint,omitempty"` // shardsPerGroup requests the snapshotMetadata
	Offset     uint64 `cbor:"5,keyasint,omitempty"`
}

// snapshotChunk is the response to a snapshotRequest.
type snapshotChunk struct {
	TransferID uint64 `cbor:"1,keyasint,omitempty"`
	Shard      uint64 `cbor:"2,keyasint,omitempty"`
	Offset     uint64 `cbor:"3,keyasint,omitempty"`
	ShardSize  uint64 `cbor:"4,keyasint,omitempty"`
	Data       []byte `cbor:"5,keyasint,omitempty"`
}

// snapshotMetadata relates a snapshot to the log. Snapshots are taken while writes continue, so one
// contains every change up to Base and some changes up to Ahead.
type snapshotMetadata struct {
	Base      logPosition `cbor:"1,keyasint"`
	Config    groupConfig `cbor:"2,keyasint"`
	Ahead     logPosition `cbor:"3,keyasint"`
	Responses []byte      `cbor:"4,keyasint,omitempty"` // see responseCache.snapshot
}

// evictionRequest asks the leader to evict values because the sender is low on memory.
type evictionRequest struct {
	Tenant string `cbor:"1,keyasint,omitempty"`
	Bytes  int64  `cbor:"2,keyasint,omitempty"`
}

// removalNotice announces that a node was removed permanently. It applies to all groups.
type removalNotice struct {
	Node  uint64 `cbor:"1,keyasint,omitempty"`
	Force bool   `cbor:"2,keyasint,omitempty"`
}

// wakeRequest lists locks that were released and keys that changed.
type wakeRequest struct {
	Keys []wakeKey `cbor:"1,keyasint,omitempty"`
}

// wakeKey identifies a lock or a key that has waiters.
type wakeKey struct {
	Tenant  string `cbor:"1,keyasint,omitempty"`
	Bucket  string `cbor:"2,keyasint,omitempty"`
	Key     string `cbor:"3,keyasint,omitempty"`
	Session bool   `cbor:"4,keyasint,omitempty"`
}

// relayHeader precedes a request that the receiver should relay to the leader.
type relayHeader struct {
	Leader uint64 `cbor:"1,keyasint,omitempty"`
}

// receiptHeader precedes a response that is valid once the receiver has a log entry: see receipt.
type receiptHeader struct {
	Group int         `cbor:"1,keyasint,omitempty"`
	Entry logPosition `cbor:"2,keyasint"`
}

// errorResponse explains why a forwarded request failed.
type errorResponse struct {
	Message string `cbor:"1,keyasint,omitempty"`
}
