package replica

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// sampleMessages returns every message type with all its fields populated.
func sampleMessages() map[string]any {
	config := groupConfig{
		Voters: []uint64{1, 2}, Learners: []uint64{3}, VotersOutgoing: []uint64{4},
		LearnersNext: []uint64{5}, AutoLeave: true,
	}
	members := &membership.Membership{
		UUID: "uuid", Version: 2, Replicas: 1, Servers: []membership.Server{{Name: "db1", Zone: "a", Slot: 3}},
	}
	status := consistentUpTo(position{Index: 3, Term: 4})
	metadata := snapshotMetadata{
		Base: position{Index: 1, Term: 2}, Config: config, Store: status, Responses: []byte("responses"), Membership: members,
	}
	return map[string]any{
		"packet_header": &packetHeader{
			Flags: flagIneligible | flagAwaitsOperator, ClusterUUID: "uuid", MembershipVersion: 1, Name: "db1", Zone: "a", Replicas: 3,
		},
		"membership": &item{Membership: members},
		"leadership": &item{Group: 31, Leadership: &leadershipNotice{Term: 9, Healthy: []uint64{1}, Config: config, SettledAt: 7}},
		"invite":     &item{Invite: &replicaInvite{Term: 1}},
		"accept":     &item{Accept: &replicaAccept{ReplicaID: 1}},
		"evict":      &item{Evict: &store.Excess{Tenant: "shop", Bytes: 1}},
		"snapshot_request": &item{SnapshotRequest: &snapshotRequest{
			TransferID: 1, Term: 2, Applied: 3, Shard: 4, Offset: 5,
		}},
		"snapshot_chunk": &item{SnapshotChunk: &snapshotChunk{
			TransferID: 1, Shard: 2, Offset: 3, ShardSize: 4, Data: []byte("data"),
		}},
		"snapshot_metadata": &metadata,
		"checksum_request":  &checksumRequest{ID: 1, Shard: 2, Version: 3, Excluded: []uint64{4}},
		"checksum_report":   &item{Checksum: &checksumReport{ID: 1, ReplicaID: 2, Checksum: 3}},
		"rebuild":           &item{Rebuild: &rebuildRequest{Term: 1, ReplicaID: 2}},
		"ping":              &item{Ping: &ping{SentAt: 1}},
		"pong":              &item{Pong: &ping{SentAt: 1}},
		"wal_record": &walRecord{
			Group: 1, ReplicaID: 2, Snapshot: metadata, Term: 3, Vote: 4, Commit: 5, Store: status,
			ClockOffset: -6, ClockTime: 7, Founding: true, Responses: []byte("responses"), Membership: members,
		},
	}
}

// addUnknownKeys adds a key to every map in a generically decoded message.
func addUnknownKeys(value any) {
	switch value := value.(type) {
	case map[any]any:
		for _, child := range value {
			addUnknownKeys(child)
		}
		value[1000] = []any{"new", 1}
	case []any:
		for _, child := range value {
			addUnknownKeys(child)
		}
	}
}

// appendUnknownField appends a protobuf field that no message has.
func appendUnknownField(b []byte) []byte {
	return protowire.AppendString(protowire.AppendTag(b, 1000, protowire.BytesType), "new")
}

func TestMessageCodec_Golden(t *testing.T) {
	for name, want := range sampleMessages() {
		golden := check.Golden(t, name, appendMessage(nil, want))
		var extended any
		_, err := command.DecodeCBOR(golden, &extended)
		check.Must(t, err)
		addUnknownKeys(extended)
		for _, encoded := range [][]byte{golden, appendMessage(nil, extended)} {
			got := reflect.New(reflect.TypeOf(want).Elem()).Interface()
			rest, err := decodeMessage(encoded, got)
			if err != nil || len(rest) > 0 || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: decodeMessage(%x) = %+v, %v; want %+v", name, encoded, got, err, want)
			}
		}
	}
}

func TestMessageCodec_GoldenWAL(t *testing.T) {
	replica := persistedReplica{
		id:        0x101,
		base:      logBase{position{1, 2}, &pb.ConfState{Voters: []uint64{0x101}}},
		hardState: &pb.HardState{Term: new(uint64(3))},
		entries:   []*pb.Entry{{Index: new(uint64(2)), Data: []byte("data")}},
	}
	wal := slices.Concat(
		encodeMembership(membership.Membership{Version: 4}, true), encodeClock(1, -5, 6),
		encodeStoreStatus(1, replica.id, storeStatus{State: storeDiverged}), encodeResponses(1, []byte("responses")),
	)
	replica.emitRecords(1, func(record []byte) { wal = append(wal, record...) })
	check.Golden(t, "wal", wal)
}

func TestMessageCodec_GoldenEntryPayload(t *testing.T) {
	golden := check.Golden(t, "entry_payload", appendEntryRecord(nil, []byte("record")))
	unknown := appendUnknownField(nil)
	var records []string
	collect := func(change *replicapb.Change) error {
		if change.Record != nil {
			records = append(records, string(change.Record))
		}
		return nil
	}
	check.Must(t, forEachChange(slices.Concat(golden, unknown, golden), collect))
	if want := []string{"record", "record"}; !slices.Equal(records, want) {
		t.Errorf("records = %q, want %q", records, want)
	}
	if err := forEachChange(golden[:len(golden)-1], collect); !errors.Is(err, errMalformed) {
		t.Errorf("truncated payload: error = %v, want errMalformed", err)
	}
}

func TestMessageCodec_GoldenCachedResponse(t *testing.T) {
	want := cachedResponse{client: 1 << 63, seq: 2, response: []byte("response")}
	var cache responseCache
	check.Must(t, cache.restore(check.Golden(t, "cached_response", want.toChange().Append(nil))))
	if got := cache.lookup(want.client); !reflect.DeepEqual(got, want) {
		t.Errorf("cached response = %+v, want %+v", got, want)
	}
}

func TestMessageCodec_RejectsInvalidFields(t *testing.T) {
	for _, message := range []any{
		&item{Group: Groups},
		&item{Membership: &membership.Membership{Replicas: 3}},
		&checksumRequest{Shard: shardsPerGroup},
		&walRecord{Group: Groups},
	} {
		if _, err := decodeMessage(appendMessage(nil, message), message); !errors.Is(err, errMalformed) {
			t.Errorf("decodeMessage(%+v) = %v, want errMalformed", message, err)
		}
	}
}

func TestReceive_SkipsUnknownItems(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	engine := sim.nodes[0].engine
	sender := sim.nodes[1].id
	packet := appendPacketHeader(nil, &packetHeader{})
	packet = appendUnknownField(packet)
	unknownItem := replicapb.PacketPart{Item: appendMessage(nil, map[int]string{1000: "new item type"})}
	packet = unknownItem.Append(packet)
	packet = appendItem(packet, &item{Group: 3, Leadership: &leadershipNotice{Term: 99}})
	engine.receive(sender, packet)
	if term := engine.groups[3].notice.Term; term != 99 {
		t.Errorf("term = %d, want 99 from the item after the unknown one", term)
	}
}

// decodeEnvelopeField decodes the output of appendEnvelope, with extra fields appended to it.
func decodeEnvelopeField(b, extra []byte) (envelope, error) {
	tag, _, tagSize := protowire.ConsumeTag(b)
	fields, _ := protowire.ConsumeBytes(b[tagSize:])
	extended := protowire.AppendBytes(protowire.AppendTag(nil, tag, protowire.BytesType), slices.Concat(fields, extra))
	var part replicapb.PacketPart
	if _, err := part.Consume(extended); err != nil {
		return envelope{}, err
	}
	return decodeEnvelope(part.Raft, part.SizeVT())
}

func TestEnvelope_Golden(t *testing.T) {
	want := envelope{group: 31, sentAt: 9, offset: -10, diverged: true, synchronized: true, Message: &pb.Message{
		Type: pb.MsgApp.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(4)),
		LogTerm: new(uint64(5)), Index: new(uint64(6)), Commit: new(uint64(7)), Reject: new(true),
		RejectHint: new(uint64(8)), Context: []byte("ctx"),
		Entries: []*pb.Entry{{
			Type: pb.EntryConfChangeV2.Enum(), Term: new(uint64(3)), Index: new(uint64(4)), Data: []byte("data"),
		}},
	}}
	golden := check.Golden(t, "raft", appendEnvelope(nil, &want))
	for _, extra := range [][]byte{nil, appendUnknownField(nil)} {
		got, err := decodeEnvelopeField(golden, extra)
		check.Must(t, err)
		if got.group != want.group || got.sentAt != want.sentAt || got.offset != want.offset || !got.diverged || !got.synchronized ||
			!proto.Equal(got.Message, want.Message) {
			t.Errorf("decodeEnvelope = %+v, want %+v", got, want)
		}
	}
}

func TestEnvelope_RejectsInvalidFields(t *testing.T) {
	for _, m := range []envelope{
		{group: Groups, Message: &pb.Message{}},
		{Message: &pb.Message{Type: pb.MessageType(-1).Enum()}}, // makes the Raft library panic
		{Message: &pb.Message{Entries: []*pb.Entry{{Type: pb.EntryType(9).Enum()}}}},
	} {
		if _, err := decodeEnvelopeField(appendEnvelope(nil, &m), nil); !errors.Is(err, errMalformed) {
			t.Errorf("decodeEnvelope(%+v) = %v, want errMalformed", m, err)
		}
	}
}

func TestRestore_RejectsInvalidEntries(t *testing.T) {
	e := newSimulation(t, 1, 1).nodes[0].engine
	for _, record := range [][]byte{
		encodeWALEntry(Groups, &pb.Entry{}),
		encodeWALEntry(0, &pb.Entry{Type: pb.EntryType(-1).Enum()}),
	} {
		if err := e.Restore(record); !errors.Is(err, errMalformed) {
			t.Errorf("Restore(%x) = %v, want errMalformed", record, err)
		}
	}
}
