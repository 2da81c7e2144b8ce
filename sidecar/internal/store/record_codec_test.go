package store

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	pb "github.com/coatcheck/coatcheck/sidecar/internal/store/record"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// sampleRecords returns a record of every kind except a batch, with all its fields populated.
func sampleRecords() map[string]*record {
	holder := lockHolder{
		token: "token", fencingToken: 1, acquiredAt: 2, expiresAt: 3, bound: true, revoked: true,
		client: &command.ClientInfo{PID: 4, SAPI: "cli", Route: "job.php", LivenessID: -5, LivenessScope: 79},
	}
	namedHolder := holder
	namedHolder.owner = "owner"
	namedHolder.extraSlots = 2
	s := &session{
		expiresAt: 6, fencingToken: 7, destroyRevision: 8, tombstoneUntil: 9, holder: &holder,
		data: []byte("data"), dataRevision: 10, label: &label{text: "user:1"},
		owner: "www-data", protected: true, firstRevision: 78, imported: true,
	}
	state := &shard{revision: 13, maxPurgedToken: 14}
	state.removalRevisions[1] = 300
	key, data := []byte("key\xff"), []byte("value")
	pairs := [][]byte{[]byte("a"), []byte("1"), []byte("b"), {}}
	records := map[string]*record{
		"session_metadata": {kind: recSessionMeta, key: key, session: s},
		"session":          {kind: recSessionData, key: key, session: s},
		"session_empty":    {kind: recSessionData, key: key, session: &session{data: []byte{}}},
		"session_no_data":  {kind: recSessionData, key: key, session: &session{}},
		"session_delete":   {kind: recSessionDelete, key: key, revision: 1},
		"value": {
			kind: recValue, key: key, revision: 1, expiresAt: 2, uncompressedLen: 3, data: data,
		},
		"value_metadata": {kind: recValueMeta, key: key, revision: 1, expiresAt: 2},
		"value_append": {
			kind: recValueAppend, key: key, revision: 1, baseRevision: 2, baseLength: 3, data: data,
		},
		"value_delete": {kind: recValueDelete, key: key, revision: 1},
		"hash":         {kind: recHash, key: key, revision: 1, expiresAt: 2, fields: pairs},
		"hash_set":     {kind: recHashSet, key: key, revision: 1, fields: pairs},
		"hash_delete":  {kind: recHashDelete, key: key, revision: 1, fields: pairs[:1]},
		"flush_bucket": {kind: recFlushBucket, revision: 1, shards: command.OneShard(70)},
		"flush_prefix": {kind: recFlushPrefix, revision: 1, shards: command.OneShard(72)},
		"flush_tenant": {kind: recFlushTenant, revision: 1, shards: command.OneShard(71)},
		"lock_grant": {
			kind: recLockGrant, key: key, now: 20, shared: true, holders: []lockHolder{namedHolder},
		},
		"lock_release": {kind: recLockRelease, key: key, now: 20, data: []byte("token")},
		"lock_delete":  {kind: recLockDelete, key: key, revision: 1},
		"no_values":    {kind: recDiscardValues},
		"shard_clear":  {kind: recClearShard, shard: 5},
		"shard_state":  {kind: recShardState, shard: 5, state: state},
	}
	for _, r := range records {
		r.keyspace.Tenant = "shop"
		r.keyspace.Bucket = "cache"
	}
	return records
}

// addUnknownFields surrounds the fields of a record with unknown fields of every wire type.
func addUnknownFields(record []byte) []byte {
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 7)
	unknown = protowire.AppendString(protowire.AppendTag(unknown, 1001, protowire.BytesType), "new")
	unknown = protowire.AppendFixed32(protowire.AppendTag(unknown, 1002, protowire.Fixed32Type), 7)
	unknown = protowire.AppendFixed64(protowire.AppendTag(unknown, 1003, protowire.Fixed64Type), 7)
	return slices.Concat(record[:1], unknown, record[1:], unknown)
}

func TestRecordCodec_Golden(t *testing.T) {
	kinds := map[recordKind]bool{recBatch: true}
	for name, r := range sampleRecords() {
		kinds[r.kind] = true
		golden := check.Golden(t, name, r.append(nil))
		for _, encoded := range [][]byte{golden, addUnknownFields(golden)} {
			decoded, err := decodeRecord(encoded)
			check.Must(t, err)
			if got := decoded.append(nil); !bytes.Equal(got, golden) {
				t.Errorf("%s: round trip = %x, want %x", name, got, golden)
			}
			if got, want := ShardOf(encoded), ShardOf(golden); got != want {
				t.Errorf("%s: ShardOf() = %d, want %d", name, got, want)
			}
		}
	}
	if len(kinds) != int(maxRecordKind) {
		t.Errorf("%d of %d record kinds have a golden file", len(kinds), maxRecordKind)
	}
}

func TestRecordCodec_GoldenBatch(t *testing.T) {
	nested := sampleRecords()["value"].append(nil)
	golden := check.Golden(t, "batch", appendNestedRecord([]byte{byte(recBatch)}, nested))
	for _, encoded := range [][]byte{golden, addUnknownFields(golden)} {
		r, err := decodeRecord(encoded)
		if err != nil || len(r.fields) != 1 || !bytes.Equal(r.fields[0], nested) || !IsValueRecord(encoded) {
			t.Errorf("decodeRecord(%x) = %x, %v; want one value record", encoded, r.fields, err)
		}
	}
}

func TestRecordCodec_EncodesWithoutAllocating(t *testing.T) {
	for name, r := range sampleRecords() {
		buf := r.append(nil)
		if allocs := testing.AllocsPerRun(100, func() { ShardOf(r.append(buf[:0])) }); allocs > 0 {
			t.Errorf("%s: %v allocations, want 0", name, allocs)
		}
	}
}

func TestRecordCodec_RejectsMalformedInput(t *testing.T) {
	value := sampleRecords()["value"].append(nil)
	encode := func(kind recordKind, m *pb.Body) []byte { return m.Append([]byte{byte(kind)}) }
	for name, encoded := range map[string][]byte{
		"empty":                        {},
		"no kind":                      {0},
		"truncated":                    value[:len(value)-1],
		"holder without token":         {byte(recLockGrant)},
		"shard out of range":           encode(recClearShard, &pb.Body{Shard: command.Shards}),
		"length out of range":          encode(recValue, &pb.Body{UncompressedLength: math.MaxUint64}),
		"short shard state":            encode(recShardState, &pb.Body{RemovalRevisions: []uint64{1}}),
		"session holder without token": encode(recSessionMeta, &pb.Body{FencingToken: 1}),
		"short shard set":              encode(recFlushBucket, &pb.Body{ShardSet: []byte("x")}),
		"nested batch":                 appendNestedRecord([]byte{byte(recBatch)}, []byte{byte(recBatch)}),
	} {
		if _, err := decodeRecord(encoded); !errors.Is(err, ErrInvalidRecord) {
			t.Errorf("%s: decodeRecord() = %v, want ErrInvalidRecord", name, err)
		}
	}
}

func TestRecordCodec_DecodesWithoutCopyingData(t *testing.T) {
	for _, name := range []string{"value", "value_append", "session"} {
		encoded := sampleRecords()[name].append(nil)
		r, err := decodeRecord(encoded)
		check.Must(t, err)
		clear(encoded)
		if len(r.data) == 0 || r.data[0] != 0 {
			t.Errorf("%s: data %q does not alias the input", name, r.data)
		}
	}
}
