package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/layout"
	pb "github.com/coatcheck/coatcheck/sidecar/internal/store/record"
)

// This file converts between the store's types and the schema in record/record.proto.

// shardSetBytes is the size of an encoded command.ShardSet.
const shardSetBytes = command.Shards / 8

// append appends the encoded record to b. It allocates only to grow b.
func (r *record) append(b []byte) []byte {
	b = append(b, byte(r.kind))
	if r.kind.affectsOneValue() {
		return r.appendValue(b)
	}
	return r.appendBody(b)
}

func (r *record) appendValue(b []byte) []byte {
	m := pb.Value{
		Tenant:   bytesOf(r.keyspace.Tenant),
		Bucket:   bytesOf(r.keyspace.Bucket),
		Key:      r.key,
		Revision: r.revision,
	}
	switch r.kind {
	case recValue:
		m.ExpiresAt = r.expiresAt
		m.CacheEntry = r.retention != layout.State
		m.EvictLast = r.retention == layout.LastingCacheEntry
		m.UncompressedLength = uint64(r.uncompressedLen)
		m.Data = r.data
	case recValueMeta:
		m.ExpiresAt = r.expiresAt
	case recValueAppend:
		m.BaseRevision = r.baseRevision
		m.BaseLength = uint64(r.baseLength)
		m.Data = r.data
	case recHash:
		m.ExpiresAt = r.expiresAt
		m.HashElements = r.fields
	case recHashSet, recHashDelete:
		m.HashElements = r.fields
	}
	return m.Append(b)
}

func (r *record) appendBody(b []byte) []byte {
	m := pb.Body{
		Tenant:   bytesOf(r.keyspace.Tenant),
		Bucket:   bytesOf(r.keyspace.Bucket),
		Key:      r.key,
		Revision: r.revision,
	}
	switch r.kind {
	case recSessionMeta, recSessionData:
		m.Time = r.now
		encodeSessionMetadata(&m, r.session)
		if r.kind == recSessionData && r.session.data != nil {
			encodeSessionData(&m, r.session)
		}
	case recLockGrant:
		m.Time = r.now
		m.Shared = r.shared
		encodeHolder(&m, &r.holders[0])
	case recLockRelease:
		m.Time = r.now
		m.ReleasedToken = r.data
	case recFlushBucket, recFlushPrefix, recFlushTenant:
		m.ShardSet = make([]byte, shardSetBytes)
		for i, word := range r.shards {
			binary.LittleEndian.PutUint64(m.ShardSet[8*i:], word)
		}
	case recClearShard:
		m.Shard = uint64(r.shard)
	case recShardState:
		m.Shard = uint64(r.shard)
		m.ExpiresAt = r.expiresAt
		m.ShardRevision = r.state.revision
		m.MaxPurgedToken = r.state.maxPurgedToken
		m.RemovalRevisions = r.state.removalRevisions[:]
	}
	return m.Append(b)
}

func encodeSessionMetadata(m *pb.Body, s *session) {
	m.ExpiresAt = s.expiresAt
	m.LastFencingToken = s.fencingToken
	m.DestroyRevision = s.destroyRevision
	m.TombstoneUntil = s.tombstoneUntil
	m.Protected = s.protected
	m.Imported = s.imported
	m.Owner = bytesOf(s.owner)
	if s.holder != nil {
		encodeHolder(m, s.holder)
	}
}

func encodeSessionData(m *pb.Body, s *session) {
	m.Data = s.data
	m.DataRevision = s.dataRevision
	m.FirstRevision = s.firstRevision
	m.Label = bytesOf(s.labelText())
}

func encodeHolder(m *pb.Body, h *lockHolder) {
	m.HolderToken = bytesOf(h.token)
	m.HolderOwner = bytesOf(h.owner)
	m.ExtraSlots = h.extraSlots
	m.FencingToken = h.fencingToken
	m.AcquiredAt = h.acquiredAt
	m.LeaseExpiry = h.expiresAt
	m.HolderBound = h.bound
	m.HolderRevoked = h.revoked
	m.ClientPid = int64(h.client.PID)
	m.ClientSapi = bytesOf(h.client.SAPI)
	m.ClientRoute = bytesOf(h.client.Route)
	m.ClientLivenessId = h.client.LivenessID
	m.ClientLivenessScope = h.client.LivenessScope
}

// appendNestedRecord adds an encoded record to a batch. Concatenating protobuf messages
// concatenates their repeated fields.
func appendNestedRecord(batch, record []byte) []byte {
	m := pb.Batch{NestedRecords: [][]byte{record}}
	return m.Append(batch)
}

// decodeRecord decodes a record, whose byte slices alias b. Errors wrap ErrInvalidRecord or
// ErrNewerRelease.
func decodeRecord(b []byte) (r record, err error) {
	if err := CheckKind(b); err != nil {
		return record{}, err
	}
	if err := r.decode(b); err != nil {
		return record{}, fmt.Errorf("%w: %w", ErrInvalidRecord, err)
	}
	return r, nil
}

func (r *record) decode(b []byte) (err error) {
	if r.kind = kindOfRecord(b); r.kind == 0 {
		return errors.New("no kind")
	}
	var m pb.Body
	if err := m.UnmarshalVTUnsafe(b[1:]); err != nil {
		return err
	}
	if err := validateBody(r.kind, &m); err != nil {
		return err
	}
	r.keyspace = command.Keyspace{Tenant: string(m.Tenant), Bucket: string(m.Bucket)}
	r.key = m.Key
	r.revision = m.Revision
	r.expiresAt = m.ExpiresAt
	r.now = m.Time
	r.shared = m.Shared
	r.data = m.Data
	r.retention = retentionOf(m.CacheEntry, m.EvictLast)
	r.uncompressedLen = int(m.UncompressedLength)
	r.baseRevision = m.BaseRevision
	r.baseLength = int(m.BaseLength)
	r.fields = m.HashElements
	r.shard = int(m.Shard)
	switch r.kind {
	case recSessionMeta, recSessionData:
		r.session = decodeSession(&m)
	case recLockGrant:
		r.holders = []lockHolder{decodeHolder(&m)}
	case recLockRelease:
		r.data = m.ReleasedToken
	case recFlushBucket, recFlushPrefix, recFlushTenant:
		r.shards, err = decodeShardSet(m.ShardSet)
	case recBatch:
		r.fields = m.NestedRecords
	case recShardState:
		r.state = &shard{revision: m.ShardRevision, maxPurgedToken: m.MaxPurgedToken}
		copy(r.state.removalRevisions[:], m.RemovalRevisions)
	}
	return err
}

// validateBody checks what the schema cannot express.
func validateBody(kind recordKind, m *pb.Body) error {
	hasHolder := kind == recLockGrant || m.FencingToken != 0
	switch {
	case hasHolder && len(m.HolderToken) == 0:
		return errors.New("lock holder has no token")
	case m.Shard >= command.Shards:
		return fmt.Errorf("shard %d is out of range", m.Shard)
	case m.UncompressedLength > math.MaxUint32, m.BaseLength >= math.MaxInt:
		return errors.New("length is out of range")
	case kind == recShardState && len(m.RemovalRevisions) < removalSlots:
		return errors.New("truncated removal revisions")
	}
	for _, nested := range m.NestedRecords {
		if kindOfRecord(nested) == recBatch {
			return errors.New("nested batch")
		}
	}
	return nil
}

func decodeSession(m *pb.Body) *session {
	s := &session{
		expiresAt:       m.ExpiresAt,
		fencingToken:    m.LastFencingToken,
		destroyRevision: m.DestroyRevision,
		tombstoneUntil:  m.TombstoneUntil,
		protected:       m.Protected,
		firstRevision:   m.FirstRevision,
		imported:        m.Imported,
		data:            m.Data,
		dataRevision:    m.DataRevision,
		owner:           string(m.Owner),
	}
	// A snapshot must be the same on all replicas, so it has only the times that revisions imply.
	s.lastUse = max(m.Time, int64(max(s.fencingToken, s.dataRevision, s.destroyRevision)>>logicalBits))
	if len(m.Label) > 0 {
		s.label = &label{text: string(m.Label)}
	}
	if len(m.HolderToken) > 0 {
		s.holder = new(decodeHolder(m))
	}
	return s
}

func decodeHolder(m *pb.Body) lockHolder {
	return lockHolder{
		token:        string(m.HolderToken),
		owner:        string(m.HolderOwner),
		extraSlots:   m.ExtraSlots,
		fencingToken: m.FencingToken,
		acquiredAt:   m.AcquiredAt,
		expiresAt:    m.LeaseExpiry,
		bound:        m.HolderBound,
		revoked:      m.HolderRevoked,
		client: &command.ClientInfo{
			PID:           int(m.ClientPid),
			SAPI:          string(m.ClientSapi),
			Route:         string(m.ClientRoute),
			LivenessID:    m.ClientLivenessId,
			LivenessScope: m.ClientLivenessScope,
		},
	}
}

func decodeShardSet(b []byte) (shards command.ShardSet, err error) {
	if len(b) != shardSetBytes {
		return shards, errors.New("shard set has the wrong size")
	}
	for i := range shards {
		shards[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return shards, nil
}

// kindOfRecord returns the kind of an encoded record, or zero if b is empty.
func kindOfRecord(b []byte) recordKind {
	if len(b) == 0 {
		return 0
	}
	return recordKind(b[0])
}

// firstNestedRecord returns the first record of a batch, or nil if the batch is empty or malformed.
func firstNestedRecord(batch []byte) []byte {
	r, err := decodeRecord(batch)
	if err != nil || len(r.fields) == 0 {
		return nil
	}
	return r.fields[0]
}

// SplitBatch returns the records of a batch, or nil for any other record. Replaying them in order is
// equivalent to replaying the batch.
func SplitBatch(b []byte) [][]byte {
	var m pb.Batch
	if kindOfRecord(b) != recBatch || m.UnmarshalVTUnsafe(b[1:]) != nil {
		return nil
	}
	return m.NestedRecords
}

// ShardOf returns the shard that a record modifies, or -1 if it may modify several. Records of
// different shards can be replayed concurrently; a multi-shard record must be replayed alone. It
// leaves validation to Restore.
func ShardOf(b []byte) int {
	var m pb.Location
	if len(b) == 0 || m.UnmarshalVTUnsafe(b[1:]) != nil || m.Shard >= command.Shards {
		return -1
	}
	switch kindOfRecord(b) {
	case recDiscardValues:
		return -1
	case recBatch:
		// A snapshot transfer starts with recClearShard and covers a single shard.
		if first := firstNestedRecord(b); kindOfRecord(first) == recClearShard {
			return ShardOf(first)
		}
		return -1
	case recShardState, recClearShard:
		return int(m.Shard)
	case recFlushBucket, recFlushPrefix, recFlushTenant:
		shards, err := decodeShardSet(m.ShardSet)
		if err != nil {
			return -1
		}
		return shards.Single()
	}
	return command.ShardOfKey(m.Key)
}
