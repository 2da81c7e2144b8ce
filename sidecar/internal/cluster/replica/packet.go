package replica

import (
	"fmt"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
)

// envelope is a Raft message with the timestamps that leases and the group clock need.
type envelope struct {
	*pb.Message

	group int
	// sentAt is the leader's clock when it sent a heartbeat, in ms; the response echoes it. In a
	// vote response it is the group's time.
	sentAt int64
	// offset is the group's time minus the leader's clock, in ms.
	offset int64
	// diverged is set in the heartbeat responses of a replica in storeDiverged.
	diverged bool
	// applied is the sender's last applied entry, in a vote response. A heartbeat response has its index.
	applied position
	// synchronized is set in a vote response whose sentAt is reliable; see groupClock.
	synchronized bool
}

// forEachPart calls visit for each part of a packet, and stops at the first error.
func forEachPart(packet []byte, visit func(*replicapb.PacketPart) error) (err error) {
	var part replicapb.PacketPart
	for len(packet) > 0 {
		if packet, err = part.Consume(packet); err != nil {
			return fmt.Errorf("%w: packet: %w", errMalformed, err)
		}
		if err := visit(&part); err != nil {
			return err
		}
	}
	return nil
}

// forEachChange calls visit for each change in an entry's payload, and stops at the first error.
func forEachChange(payload []byte, visit func(*replicapb.Change) error) (err error) {
	var change replicapb.Change
	for len(payload) > 0 {
		if payload, err = change.Consume(payload); err != nil {
			return fmt.Errorf("%w: log entry: %w", errMalformed, err)
		}
		if err := visit(&change); err != nil {
			return err
		}
	}
	return nil
}

func appendPacketHeader(packet []byte, header *packetHeader) []byte {
	part := replicapb.PacketPart{Header: appendMessage(nil, header)}
	return part.Append(packet)
}

func appendItem(packet []byte, m *item) []byte {
	part := replicapb.PacketPart{Item: appendMessage(nil, m)}
	return part.Append(packet)
}

func appendProto(b []byte, m proto.Message) []byte {
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	if err != nil {
		panic("replica: encode Raft message: " + err.Error()) // the schema has no field that can be invalid
	}
	return b
}

// raftBuffers holds the buffers in which Raft messages are encoded.
var raftBuffers = sync.Pool{New: func() any { return new([]byte) }}

func appendEnvelope(packet []byte, m *envelope) []byte {
	message := raftBuffers.Get().(*[]byte)
	*message = appendProto((*message)[:0], m.Message)
	part := replicapb.PacketPart{Raft: &replicapb.Envelope{
		Group:        int64(m.group),
		SentAt:       m.sentAt,
		Offset:       m.offset,
		Message:      *message,
		Diverged:     m.diverged,
		AppliedIndex: m.applied.Index,
		AppliedTerm:  m.applied.Term,
		Synchronized: m.synchronized,
	}}
	packet = part.Append(packet)
	if cap(*message) <= maxIdleOutboxBytes {
		raftBuffers.Put(message)
	}
	return packet
}

// dataSize returns the total size of the payloads of m's entries.
func (m *envelope) dataSize() (size int) {
	for _, e := range m.GetEntries() {
		size += len(e.GetData())
	}
	return size
}

// The numbers of the fields that enclose an entry's payload, from the outermost.
const (
	fieldPartRaft        protowire.Number = 3
	fieldEnvelopeMessage protowire.Number = 4
	fieldMessageEntries  protowire.Number = 7
	fieldEntryData       protowire.Number = 4
)

// appendEnvelopeParts encodes a MsgApp like appendEnvelope, but as slices that share the payloads of
// its entries with the log. It removes the entries from m.
func appendEnvelopeParts(parts [][]byte, m *envelope) [][]byte {
	entries := m.Entries
	m.Entries = nil
	message := [][]byte{appendProto(nil, m.Message)}
	for _, e := range entries {
		message = appendField(message, fieldMessageEntries, appendEntryHead(nil, e), e.GetData())
	}
	group, _ := (&replicapb.Envelope{Group: int64(m.group)}).MarshalVT() // no field can be invalid
	return appendField(parts, fieldPartRaft, appendField([][]byte{group}, fieldEnvelopeMessage, message...)...)
}

// appendEntryHead appends the part of an entry's encoding that precedes its payload.
func appendEntryHead(b []byte, e *pb.Entry) []byte {
	b = appendProto(b, &pb.Entry{Term: e.Term, Index: e.Index, Type: e.Type})
	if e.Data == nil {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, fieldEntryData, protowire.BytesType), uint64(len(e.Data)))
}

// minAliasedBytes is the size below which copying a message's payloads is cheaper than finding them.
const minAliasedBytes = 2 << 10

// unmarshalMessage decodes a Raft message from a packet of the given size. The payloads of its entries
// alias b only if that nearly fills the packet, because the log then retains all of it.
func unmarshalMessage(b []byte, packetSize int, m *pb.Message) error {
	fillsPacket := len(b) >= packetSize-packetSize/8
	if len(b) < minAliasedBytes || !fillsPacket {
		return proto.Unmarshal(b, m)
	}
	entries, err := unmarshalExcept(b, m, fieldMessageEntries)
	if err != nil {
		return err
	}
	for _, encoded := range entries {
		entry := new(pb.Entry)
		payloads, err := unmarshalExcept(encoded, entry, fieldEntryData)
		if err != nil {
			return err
		}
		if len(payloads) > 0 {
			entry.Data = payloads[len(payloads)-1]
		}
		m.Entries = append(m.Entries, entry)
	}
	return nil
}

// unmarshalExcept decodes b into m, except for a length-delimited field, whose values it returns.
func unmarshalExcept(b []byte, m proto.Message, excepted protowire.Number) (values [][]byte, err error) {
	var others []byte
	for len(b) > 0 {
		number, wireType, size := protowire.ConsumeField(b)
		if size < 0 {
			return nil, protowire.ParseError(size)
		}
		if number == excepted && wireType == protowire.BytesType {
			_, _, tagSize := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeBytes(b[tagSize:])
			values = append(values, value)
		} else {
			others = append(others, b[:size]...)
		}
		b = b[size:]
	}
	return values, proto.Unmarshal(others, m)
}

// appendField appends a length-delimited field, whose value is the concatenation of some slices.
func appendField(parts [][]byte, number protowire.Number, value ...[]byte) [][]byte {
	size := 0
	for _, part := range value {
		size += len(part)
	}
	prefix := protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.BytesType), uint64(size))
	return append(append(parts, prefix), value...)
}

// decodeEnvelope decodes and validates an envelope. It may alias the packet; see unmarshalMessage.
func decodeEnvelope(encoded *replicapb.Envelope, packetSize int) (envelope, error) {
	m := envelope{
		Message:      new(pb.Message),
		group:        int(encoded.Group),
		sentAt:       encoded.SentAt,
		offset:       encoded.Offset,
		diverged:     encoded.Diverged,
		applied:      position{Index: encoded.AppliedIndex, Term: encoded.AppliedTerm},
		synchronized: encoded.Synchronized,
	}
	err := unmarshalMessage(encoded.Message, packetSize, m.Message)
	if err == nil {
		err = m.validate()
	}
	if err != nil {
		return envelope{}, fmt.Errorf("%w: Raft message: %w", errMalformed, err)
	}
	return m, nil
}

func (m *envelope) validate() error {
	if m.GetType() < 0 {
		return fmt.Errorf("invalid type %d", m.GetType())
	}
	for _, e := range m.GetEntries() {
		if err := validateEntry(e); err != nil {
			return err
		}
	}
	return validateGroup(m.group)
}

func validateEntry(e *pb.Entry) error {
	if e.GetType() < pb.EntryNormal || e.GetType() > pb.EntryConfChangeV2 {
		return fmt.Errorf("unknown entry type %d", e.GetType())
	}
	return nil
}

// appendEntryRecord adds a store record to an entry's payload.
func appendEntryRecord(payload, record []byte) []byte {
	change := replicapb.Change{Record: record}
	return change.Append(payload)
}
