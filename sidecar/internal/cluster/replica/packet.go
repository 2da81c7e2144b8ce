package replica

import (
	"cmp"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// This file is the schema of everything that is encoded for each replicated write. It uses
// protobuf, because repeated fields can be appended in place and read without copying. Tags are
// permanent, and decoders skip those that they do not know.

// The fields of a packet, a one-way message that may be lost.
const (
	tagPacketHeader protowire.Number = 1 // bytes: a packetHeader; always first
	tagPacketItem   protowire.Number = 2 // repeated bytes: an item
	tagPacketRaft   protowire.Number = 3 // repeated message: an envelope
)

// The fields of an envelope.
const (
	tagEnvelopeGroup        protowire.Number = 1 // int64
	tagEnvelopeSentAt       protowire.Number = 2 // int64
	tagEnvelopeOffset       protowire.Number = 3 // int64
	tagEnvelopeMessage      protowire.Number = 4 // raftpb.Message
	tagEnvelopeDiverged     protowire.Number = 5 // bool
	tagEnvelopeSynchronized protowire.Number = 6 // bool
)

// The fields of a normal log entry's payload.
const (
	tagEntryRecord     protowire.Number = 1 // repeated bytes: a store record
	tagEntryResponse   protowire.Number = 2 // repeated message: a cachedResponse
	tagEntryMembership protowire.Number = 3 // bytes: a membership.Membership
	tagEntryChecksum   protowire.Number = 4 // repeated bytes: a checksumRequest
)

// envelope is a Raft message with the timestamps that leases and the group clock need.
type envelope struct {
	*pb.Message

	group int
	// sentAt is the leader's clock when it sent a heartbeat, in ms; the response echoes it. In a
	// vote response it is the group's time. In MsgTimeoutNow and the vote requests that it triggers,
	// it is the group's time at the start of the leadership transfer.
	sentAt int64
	// offset is the group's time minus the leader's clock, in ms.
	offset int64
	// diverged is set in the heartbeat responses of a replica in storeDiverged.
	diverged bool
	// synchronized is set in a vote response whose sentAt is reliable; see groupClock.
	synchronized bool
}

// field is a decoded protobuf field. Depending on its wire type, either number or bytes is set.
type field struct {
	tag    protowire.Number
	number int64
	bytes  []byte // aliases the input
}

// consumeField decodes the first field in b.
func consumeField(b []byte) (f field, rest []byte, err error) {
	tag, wireType, size := protowire.ConsumeField(b)
	if size < 0 {
		return f, nil, fmt.Errorf("%w: %w", errMalformed, protowire.ParseError(size))
	}
	_, _, tagSize := protowire.ConsumeTag(b)
	f.tag = tag
	switch wireType { // ConsumeField has validated the value
	case protowire.VarintType:
		number, _ := protowire.ConsumeVarint(b[tagSize:])
		f.number = int64(number)
	case protowire.BytesType:
		f.bytes, _ = protowire.ConsumeBytes(b[tagSize:])
	}
	return f, b[size:], nil
}

// forEachField calls visit for each field in b, and stops at the first error.
func forEachField(b []byte, visit func(field) error) error {
	for len(b) > 0 {
		f, rest, err := consumeField(b)
		if err != nil {
			return err
		}
		if err := visit(f); err != nil {
			return err
		}
		b = rest
	}
	return nil
}

// appendNumberField omits the field if number is zero.
func appendNumberField(b []byte, tag protowire.Number, number int64) []byte {
	if number == 0 {
		return b
	}
	b = protowire.AppendTag(b, tag, protowire.VarintType)
	return protowire.AppendVarint(b, uint64(number))
}

func appendBytesField(b []byte, tag protowire.Number, value []byte) []byte {
	b = protowire.AppendTag(b, tag, protowire.BytesType)
	return protowire.AppendBytes(b, value)
}

// appendControlField appends a field that contains a control message.
func appendControlField(b []byte, tag protowire.Number, message any) []byte {
	return appendBytesField(b, tag, appendMessage(nil, message))
}

func appendProto(b []byte, m proto.Message) []byte {
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	if err != nil {
		panic("replica: encode Raft message: " + err.Error()) // the schema has no field that can be invalid
	}
	return b
}

// appendEnvelope appends m as a field of a packet.
func appendEnvelope(b []byte, m *envelope) []byte {
	size := proto.Size(m.Message)
	head := make([]byte, 0, 48)
	head = appendNumberField(head, tagEnvelopeGroup, int64(m.group))
	head = appendNumberField(head, tagEnvelopeSentAt, m.sentAt)
	head = appendNumberField(head, tagEnvelopeOffset, m.offset)
	head = appendNumberField(head, tagEnvelopeDiverged, int64(protowire.EncodeBool(m.diverged)))
	head = appendNumberField(head, tagEnvelopeSynchronized, int64(protowire.EncodeBool(m.synchronized)))
	head = protowire.AppendTag(head, tagEnvelopeMessage, protowire.BytesType)
	head = protowire.AppendVarint(head, uint64(size))

	b = protowire.AppendTag(b, tagPacketRaft, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(len(head)+size))
	return appendProto(append(b, head...), m.Message)
}

// decodeEnvelope decodes and validates an envelope, which does not alias b.
func decodeEnvelope(b []byte) (envelope, error) {
	m := envelope{Message: new(pb.Message)}
	err := forEachField(b, func(f field) error {
		switch f.tag {
		case tagEnvelopeGroup:
			m.group = int(f.number)
		case tagEnvelopeSentAt:
			m.sentAt = f.number
		case tagEnvelopeOffset:
			m.offset = f.number
		case tagEnvelopeDiverged:
			m.diverged = f.number != 0
		case tagEnvelopeSynchronized:
			m.synchronized = f.number != 0
		case tagEnvelopeMessage:
			return proto.Unmarshal(f.bytes, m.Message)
		}
		return nil
	})
	if err = cmp.Or(err, m.validate()); err != nil {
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
	return appendBytesField(payload, tagEntryRecord, record)
}
