package store

import (
	"encoding/binary"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// An encoded record is one recordKind byte followed by a protobuf message. Decoders skip unknown
// fields, and an absent field has its zero value. Field numbers are permanent: never change or
// reuse one. Times are Unix milliseconds.
const (
	// All entries.
	tagTenant    protowire.Number = 1 // bytes
	tagBucket    protowire.Number = 2 // bytes
	tagKey       protowire.Number = 3 // bytes
	tagRevision  protowire.Number = 4 // uint64
	tagExpiresAt protowire.Number = 5 // int64
	tagData      protowire.Number = 6 // optional bytes; absent for a session that has no data

	// The holder of a session lock or a named lock.
	tagHolderToken   protowire.Number = 7  // bytes
	tagFencingToken  protowire.Number = 8  // uint64
	tagAcquiredAt    protowire.Number = 9  // int64
	tagLeaseExpiry   protowire.Number = 10 // int64
	tagHolderBound   protowire.Number = 11 // bool
	tagHolderRevoked protowire.Number = 16 // bool
	tagClientPID     protowire.Number = 17 // int64
	tagClientSAPI    protowire.Number = 18 // bytes
	tagClientScript  protowire.Number = 19 // bytes
	tagClientLiveID  protowire.Number = 20 // int64

	// Sessions.
	tagLastFencingToken  protowire.Number = 12 // uint64
	tagDataRevision      protowire.Number = 13 // uint64
	tagDestroyedRevision protowire.Number = 21 // uint64
	tagTombstoneUntil    protowire.Number = 22 // int64
	tagMergeable         protowire.Number = 23 // bool
	tagLabel             protowire.Number = 24 // bytes
	tagEstablished       protowire.Number = 38 // bool
	tagImported          protowire.Number = 39 // bool
	tagOwner             protowire.Number = 40 // bytes

	// Named locks.
	tagTime          protowire.Number = 27 // int64
	tagShared        protowire.Number = 28 // bool
	tagReleasedToken protowire.Number = 29 // bytes
	tagHolderOwner   protowire.Number = 41 // bytes
	tagExtraSlots    protowire.Number = 42 // uint64

	// Values.
	tagHashElement      protowire.Number = 14 // repeated bytes; see record.fields
	tagUncompressedSize protowire.Number = 30 // uint64
	tagBaseRevision     protowire.Number = 31 // uint64
	tagBaseLength       protowire.Number = 32 // uint64

	// Batches and shards.
	tagNestedRecord     protowire.Number = 15 // repeated bytes
	tagShard            protowire.Number = 33 // uint64
	tagShardSet         protowire.Number = 34 // packed fixed64; a bitmap
	tagMaxPurgedToken   protowire.Number = 35 // uint64
	tagRemovalRevisions protowire.Number = 36 // packed uint64
	tagShardRevision    protowire.Number = 37 // uint64
)

// append appends the encoded record to b. It allocates only to grow b.
func (r *record) append(b []byte) []byte {
	b = append(b, byte(r.kind))
	b = appendStringField(b, tagTenant, r.keyspace.Tenant)
	b = appendStringField(b, tagBucket, r.keyspace.Bucket)
	if len(r.key) > 0 {
		b = appendBytesField(b, tagKey, r.key)
	}
	b = appendIntField(b, tagRevision, r.revision)
	switch r.kind {
	case recSessionMeta:
		b = appendSessionMetadata(b, r.session)
	case recSessionData:
		b = appendSessionMetadata(b, r.session)
		b = appendSessionData(b, r.session)
	case recLockGrant:
		b = appendIntField(b, tagTime, r.now)
		b = appendBoolField(b, tagShared, r.shared)
		b = appendHolder(b, &r.holders[0])
		b = appendStringField(b, tagHolderOwner, r.holders[0].owner)
		b = appendIntField(b, tagExtraSlots, r.holders[0].extraSlots)
	case recLockRelease:
		b = appendIntField(b, tagTime, r.now)
		b = appendBytesField(b, tagReleasedToken, r.data)
	case recValue:
		b = appendIntField(b, tagExpiresAt, r.expiresAt)
		b = appendIntField(b, tagUncompressedSize, r.uncompressedLen)
		b = appendBytesField(b, tagData, r.data)
	case recValueMeta:
		b = appendIntField(b, tagExpiresAt, r.expiresAt)
	case recValueAppend:
		b = appendIntField(b, tagBaseRevision, r.baseRevision)
		b = appendIntField(b, tagBaseLength, r.baseLength)
		b = appendBytesField(b, tagData, r.data)
	case recHash:
		b = appendIntField(b, tagExpiresAt, r.expiresAt)
		fallthrough
	case recHashSet, recHashDelete:
		for _, element := range r.fields {
			b = appendBytesField(b, tagHashElement, element)
		}
	case recFlushBucket, recFlushTenant:
		b = appendFieldHeader(b, tagShardSet, 8*len(r.shards))
		for _, word := range r.shards {
			b = protowire.AppendFixed64(b, word)
		}
	case recClearShard:
		b = appendIntField(b, tagShard, r.shard)
	case recShardState:
		b = appendIntField(b, tagShard, r.shard)
		b = appendIntField(b, tagExpiresAt, r.expiresAt)
		b = appendShardState(b, r.state)
	}
	return b
}

func appendSessionMetadata(b []byte, s *session) []byte {
	b = appendIntField(b, tagExpiresAt, s.expiresAt)
	b = appendIntField(b, tagLastFencingToken, s.fencingToken)
	b = appendIntField(b, tagDestroyedRevision, s.destroyRevision)
	b = appendIntField(b, tagTombstoneUntil, s.tombstoneUntil)
	b = appendBoolField(b, tagEstablished, s.established)
	b = appendBoolField(b, tagImported, s.imported)
	b = appendStringField(b, tagOwner, s.owner)
	return appendHolder(b, s.holder)
}

func appendSessionData(b []byte, s *session) []byte {
	if s.data == nil {
		return b
	}
	b = appendStringField(b, tagLabel, s.labelText())
	b = appendIntField(b, tagDataRevision, s.dataRevision)
	b = appendBoolField(b, tagMergeable, s.mergeable)
	return appendBytesField(b, tagData, s.data)
}

func appendHolder(b []byte, h *lockHolder) []byte {
	if h == nil {
		return b
	}
	b = appendStringField(b, tagHolderToken, h.token)
	b = appendIntField(b, tagFencingToken, h.fencingToken)
	b = appendIntField(b, tagAcquiredAt, h.acquiredAt)
	b = appendIntField(b, tagLeaseExpiry, h.expiresAt)
	b = appendBoolField(b, tagHolderBound, h.bound)
	b = appendBoolField(b, tagHolderRevoked, h.revoked)
	b = appendIntField(b, tagClientPID, h.client.PID)
	b = appendStringField(b, tagClientSAPI, h.client.SAPI)
	b = appendStringField(b, tagClientScript, h.client.Script)
	return appendIntField(b, tagClientLiveID, h.client.LivenessID)
}

func appendShardState(b []byte, sh *shard) []byte {
	b = appendIntField(b, tagShardRevision, sh.revision)
	b = appendIntField(b, tagMaxPurgedToken, sh.maxPurgedToken)
	size := 0
	for _, revision := range &sh.removalRevisions {
		size += protowire.SizeVarint(revision)
	}
	b = appendFieldHeader(b, tagRemovalRevisions, size)
	for _, revision := range &sh.removalRevisions {
		b = protowire.AppendVarint(b, revision)
	}
	return b
}

// appendNestedRecord adds an encoded record to a batch.
func appendNestedRecord(batch, record []byte) []byte {
	return appendBytesField(batch, tagNestedRecord, record)
}

func appendIntField[T int | int64 | uint64](b []byte, tag protowire.Number, v T) []byte {
	if v == 0 {
		return b
	}
	b = protowire.AppendTag(b, tag, protowire.VarintType)
	return protowire.AppendVarint(b, uint64(v))
}

func appendBoolField(b []byte, tag protowire.Number, v bool) []byte {
	return appendIntField(b, tag, protowire.EncodeBool(v))
}

func appendStringField(b []byte, tag protowire.Number, v string) []byte {
	if v == "" {
		return b
	}
	return append(appendFieldHeader(b, tag, len(v)), v...)
}

// appendBytesField writes the field even if v is empty, so that its presence is preserved.
func appendBytesField(b []byte, tag protowire.Number, v []byte) []byte {
	return append(appendFieldHeader(b, tag, len(v)), v...)
}

func appendFieldHeader(b []byte, tag protowire.Number, size int) []byte {
	b = protowire.AppendTag(b, tag, protowire.BytesType)
	return protowire.AppendVarint(b, uint64(size))
}

// fieldScanner iterates over the fields of a protobuf message.
type fieldScanner struct {
	rest []byte
	err  error

	tag   protowire.Number
	value uint64 // zero unless the field is a varint
	bytes []byte // nil unless the field is length-delimited; aliases the message
}

// scan advances to the next field. It returns false at the end of the message or on error.
func (f *fieldScanner) scan() bool {
	if len(f.rest) == 0 {
		return false
	}
	tag, wireType, n := protowire.ConsumeTag(f.rest)
	if !f.advance(n) {
		return false
	}
	f.tag = tag
	f.value = 0
	f.bytes = nil
	switch wireType {
	case protowire.VarintType:
		f.value, n = protowire.ConsumeVarint(f.rest)
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(f.rest)
	default:
		n = protowire.ConsumeFieldValue(tag, wireType, f.rest)
	}
	return f.advance(n)
}

// advance consumes n bytes. A negative n is a protowire error code.
func (f *fieldScanner) advance(n int) bool {
	if n < 0 {
		f.fail(protowire.ParseError(n).Error())
		return false
	}
	f.rest = f.rest[n:]
	return true
}

func (f *fieldScanner) fail(reason string) {
	f.err = fmt.Errorf("%w: %s", ErrInvalidRecord, reason)
	f.rest = nil
}

// boundedInt returns the current field's value, which must be less than limit.
func (f *fieldScanner) boundedInt(limit uint64) int {
	if f.value >= limit {
		f.fail(fmt.Sprintf("field %d is out of range", f.tag))
		return 0
	}
	return int(f.value)
}

// appendRepeated appends the current field to list. The first call sizes the list for all
// occurrences of the field.
func (f *fieldScanner) appendRepeated(list [][]byte) [][]byte {
	if list == nil {
		count := 1
		ahead := fieldScanner{rest: f.rest}
		for ahead.scan() {
			if ahead.tag == f.tag {
				count++
			}
		}
		list = make([][]byte, 0, count)
	}
	return append(list, f.bytes)
}

// findBytesField returns the first occurrence of a field in a non-empty encoded record, or nil.
func findBytesField(record []byte, tag protowire.Number) []byte {
	f := fieldScanner{rest: record[1:]}
	for f.scan() {
		if f.tag == tag {
			return f.bytes
		}
	}
	return nil
}

// decodeRecord decodes a record, whose byte slices alias b. Errors wrap ErrInvalidRecord.
func decodeRecord(b []byte) (r record, err error) {
	if len(b) == 0 {
		return r, fmt.Errorf("%w: empty input", ErrInvalidRecord)
	}
	r.kind = recordKind(b[0])
	if r.kind == 0 || r.kind > maxRecordKind {
		return r, fmt.Errorf("%w: unknown kind %d, possibly from a newer version", ErrInvalidRecord, r.kind)
	}
	switch r.kind {
	case recSessionMeta, recSessionData:
		r.session = new(session)
	case recLockGrant:
		r.holders = make([]lockHolder, 1)
	case recShardState:
		r.state = new(shard)
	}
	f := fieldScanner{rest: b[1:]}
	for f.scan() {
		r.decodeField(&f)
		switch r.kind {
		case recSessionMeta, recSessionData:
			decodeSessionField(r.session, &f)
		case recLockGrant:
			decodeHolderField(&r.holders[0], &f)
		case recShardState:
			decodeShardStateField(r.state, &f)
		}
	}
	if f.err == nil && r.hasHolderWithoutToken() {
		f.fail("lock holder has no token")
	}
	return r, f.err
}

func (r *record) hasHolderWithoutToken() bool {
	if r.session != nil {
		return r.session.holder != nil && r.session.holder.token == ""
	}
	return r.kind == recLockGrant && r.holders[0].token == ""
}

func (r *record) decodeField(f *fieldScanner) {
	switch f.tag {
	case tagTenant:
		r.keyspace.Tenant = string(f.bytes)
	case tagBucket:
		r.keyspace.Bucket = string(f.bytes)
	case tagKey:
		r.key = f.bytes
	case tagRevision:
		r.revision = f.value
	case tagExpiresAt:
		r.expiresAt = int64(f.value)
	case tagData, tagReleasedToken:
		r.data = f.bytes
	case tagTime:
		r.now = int64(f.value)
	case tagShared:
		r.shared = f.value != 0
	case tagUncompressedSize:
		r.uncompressedLen = f.boundedInt(math.MaxInt)
	case tagBaseRevision:
		r.baseRevision = f.value
	case tagBaseLength:
		r.baseLength = f.boundedInt(math.MaxInt)
	case tagHashElement, tagNestedRecord:
		if r.kind == recBatch && kindOfRecord(f.bytes) == recBatch {
			f.fail("nested batch")
			return
		}
		r.fields = f.appendRepeated(r.fields)
	case tagShard:
		r.shard = f.boundedInt(command.Shards)
	case tagShardSet:
		if len(f.bytes) != 8*len(r.shards) {
			f.fail("shard set has the wrong size")
			return
		}
		for i := range r.shards {
			r.shards[i] = binary.LittleEndian.Uint64(f.bytes[8*i:])
		}
	}
}

func decodeSessionField(s *session, f *fieldScanner) {
	switch f.tag {
	case tagExpiresAt:
		s.expiresAt = int64(f.value)
	case tagData:
		s.data = f.bytes
	case tagLastFencingToken:
		s.fencingToken = f.value
	case tagDataRevision:
		s.dataRevision = f.value
	case tagDestroyedRevision:
		s.destroyRevision = f.value
	case tagTombstoneUntil:
		s.tombstoneUntil = int64(f.value)
	case tagEstablished:
		s.established = f.value != 0
	case tagImported:
		s.imported = f.value != 0
	case tagMergeable:
		s.mergeable = f.value != 0
	case tagLabel:
		s.label = &label{text: string(f.bytes)}
	case tagOwner:
		s.owner = string(f.bytes)
	case tagHolderToken, tagFencingToken, tagAcquiredAt, tagLeaseExpiry, tagHolderBound, tagHolderRevoked,
		tagClientPID, tagClientSAPI, tagClientScript, tagClientLiveID:
		if s.holder == nil {
			s.holder = new(lockHolder)
		}
		decodeHolderField(s.holder, f)
	}
}

func decodeHolderField(h *lockHolder, f *fieldScanner) {
	switch f.tag {
	case tagHolderToken:
		h.token = string(f.bytes)
		h.ensureClient()
	case tagHolderOwner:
		h.owner = string(f.bytes)
	case tagExtraSlots:
		h.extraSlots = f.value
	case tagFencingToken:
		h.fencingToken = f.value
	case tagAcquiredAt:
		h.acquiredAt = int64(f.value)
	case tagLeaseExpiry:
		h.expiresAt = int64(f.value)
	case tagHolderBound:
		h.bound = f.value != 0
	case tagHolderRevoked:
		h.revoked = f.value != 0
	case tagClientPID:
		h.ensureClient().PID = int(f.value)
	case tagClientSAPI:
		h.ensureClient().SAPI = string(f.bytes)
	case tagClientScript:
		h.ensureClient().Script = string(f.bytes)
	case tagClientLiveID:
		h.ensureClient().LivenessID = int64(f.value)
	}
}

func (h *lockHolder) ensureClient() *command.ClientInfo {
	if h.client == nil {
		h.client = new(command.ClientInfo)
	}
	return h.client
}

func decodeShardStateField(sh *shard, f *fieldScanner) {
	switch f.tag {
	case tagShardRevision:
		sh.revision = f.value
	case tagMaxPurgedToken:
		sh.maxPurgedToken = f.value
	case tagRemovalRevisions:
		packed := f.bytes
		for i := range sh.removalRevisions {
			revision, n := protowire.ConsumeVarint(packed)
			if n < 0 {
				f.fail("truncated removal revisions")
				return
			}
			sh.removalRevisions[i] = revision
			packed = packed[n:]
		}
	}
}

// kindOfRecord returns the kind of an encoded record, or zero if b is empty.
func kindOfRecord(b []byte) recordKind {
	if len(b) == 0 {
		return 0
	}
	return recordKind(b[0])
}

// ShardOf returns the shard that a record modifies, or -1 if it may modify several. Records of
// different shards can be replayed concurrently; a multi-shard record must be replayed alone.
func ShardOf(b []byte) int {
	switch kindOfRecord(b) {
	case 0, recDiscardValues:
		return -1
	case recBatch:
		// A snapshot transfer starts with recClearShard and covers a single shard.
		if first := findBytesField(b, tagNestedRecord); kindOfRecord(first) == recClearShard {
			return ShardOf(first)
		}
		return -1
	case recShardState, recClearShard:
		return decodeOneField(b, tagShard).shard
	case recFlushBucket, recFlushTenant:
		shards := decodeOneField(b, tagShardSet).shards
		return shards.Single()
	}
	return command.ShardOfKey(findBytesField(b, tagKey))
}

// decodeOneField decodes a single field of a non-empty record. It leaves validation to Restore.
func decodeOneField(b []byte, tag protowire.Number) (r record) {
	f := fieldScanner{rest: b[1:]}
	for f.scan() {
		if f.tag == tag {
			r.decodeField(&f)
		}
	}
	return r
}
