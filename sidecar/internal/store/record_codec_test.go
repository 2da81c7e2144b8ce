package store

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tests/check"
)

// sampleRecords returns a record of every kind except a batch, with all its fields populated.
func sampleRecords() map[string]*record {
	holder := hold{token: "token", fence: 1, since: 2, until: 3, bound: true, ended: true}
	client := holder.ensureClient()
	client.PID, client.SAPI, client.Script, client.LivenessID = 4, "cli", "job.php", -5
	s := &session{
		expiresAt: 6, grant: 7, destroyed: 8, tombstone: 9, hold: holder,
		data: []byte("data"), written: 10, mergeable: true, label: &label{text: "user:1"},
		replaced: &replacement{graceEnd: 11, successor: 12},
	}
	state := &shard{stamp: 13, forgotten: 14}
	state.removed[1] = 300
	key, data := []byte("key\xff"), []byte("value")
	pairs := [][]byte{[]byte("a"), []byte("1"), []byte("b"), {}}
	records := map[string]*record{
		"session_metadata": {kind: recSession, key: key, session: s},
		"session":          {kind: recSessionData, key: key, session: s},
		"session_empty":    {kind: recSessionData, key: key, session: &session{data: []byte{}}},
		"session_no_data":  {kind: recSessionData, key: key, session: &session{}},
		"session_delete":   {kind: recSessionGone, key: key, stamp: 1},
		"value":            {kind: recValue, key: key, stamp: 1, at: 2, plain: 3, data: data},
		"value_metadata":   {kind: recValueMeta, key: key, stamp: 1, at: 2},
		"value_append":     {kind: recAppended, key: key, stamp: 1, from: 2, before: 3, data: data},
		"value_delete":     {kind: recValueGone, key: key, stamp: 1},
		"hash":             {kind: recHash, key: key, stamp: 1, at: 2, fields: pairs},
		"hash_set":         {kind: recFields, key: key, stamp: 1, fields: pairs},
		"hash_delete":      {kind: recNoFields, key: key, stamp: 1, fields: pairs[:1]},
		"flush_bucket":     {kind: recFlushIn, stamp: 1, about: command.OneShard(70)},
		"flush_tenant":     {kind: recFlushTenant, stamp: 1, about: command.OneShard(71)},
		"lock_grant":       {kind: recHold, key: key, now: 20, shared: true, holds: []hold{holder}},
		"lock_release":     {kind: recHoldGone, key: key, now: 20, data: []byte("token")},
		"lock_delete":      {kind: recLockGone, key: key, stamp: 1},
		"no_values":        {kind: recNoValues},
		"shard_clear":      {kind: recClear, shard: 5},
		"shard_state":      {kind: recState, shard: 5, state: state},
	}
	for _, r := range records {
		r.space.Tenant, r.space.Bucket = "shop", "cache"
	}
	return records
}

// addUnknownFields surrounds the fields of a record with unknown fields of every wire type.
func addUnknownFields(record []byte) []byte {
	unknown := appendIntField(nil, 1000, 7)
	unknown = appendStringField(unknown, 1001, "new")
	unknown = protowire.AppendFixed32(protowire.AppendTag(unknown, 1002, protowire.Fixed32Type), 7)
	unknown = protowire.AppendFixed64(protowire.AppendTag(unknown, 1003, protowire.Fixed64Type), 7)
	return slices.Concat(record[:1], unknown, record[1:], unknown)
}

func TestRecordCodec_Golden(t *testing.T) {
	kinds := map[recordKind]bool{recTogether: true}
	for name, r := range sampleRecords() {
		kinds[r.kind] = true
		golden := check.Golden(t, name, r.append(nil))
		for _, encoded := range [][]byte{golden, addUnknownFields(golden)} {
			decoded, err := readRecord(encoded)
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
	golden := check.Golden(t, "batch", appendNestedRecord([]byte{byte(recTogether)}, nested))
	for _, encoded := range [][]byte{golden, addUnknownFields(golden)} {
		r, err := readRecord(encoded)
		if err != nil || len(r.fields) != 1 || !bytes.Equal(r.fields[0], nested) || !IsCache(encoded) {
			t.Errorf("readRecord(%x) = %x, %v; want one value record", encoded, r.fields, err)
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
	for name, encoded := range map[string][]byte{
		"empty":                {},
		"unknown kind":         {byte(maxRecordKind) + 1},
		"truncated":            value[:len(value)-1],
		"holder without token": {byte(recHold)},
		"shard out of range":   appendIntField([]byte{byte(recClear)}, tagShard, int(command.Shards)),
		"short shard set":      appendStringField([]byte{byte(recFlushIn)}, tagShardSet, "x"),
		"nested batch":         appendNestedRecord([]byte{byte(recTogether)}, []byte{byte(recTogether)}),
	} {
		if _, err := readRecord(encoded); !errors.Is(err, ErrRecord) {
			t.Errorf("%s: readRecord() = %v, want ErrRecord", name, err)
		}
	}
}
