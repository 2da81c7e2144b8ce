// Package replicapb is the schema of what is encoded for each replicated write: the packets between
// servers, and the payloads of log entries.
package replicapb

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

//go:generate go run ../../../../../tools/dev/genproto replica.proto

// The Append methods repeat one another because calling the generated methods through an interface
// or a type parameter would move every message to the heap.

// Append appends m to a packet.
func (m *PacketPart) Append(packet []byte) []byte {
	start, size := len(packet), m.SizeVT()
	packet = slices.Grow(packet, size)[:start+size]
	_, _ = m.MarshalToSizedBufferVT(packet[start:]) // no field can be invalid
	return packet
}

// Append appends m to the payload of a log entry.
func (m *Change) Append(payload []byte) []byte {
	start, size := len(payload), m.SizeVT()
	payload = slices.Grow(payload, size)[:start+size]
	_, _ = m.MarshalToSizedBufferVT(payload[start:]) // no field can be invalid
	return payload
}

// Consume decodes the first part of a packet into m, which then aliases it, and returns the rest. A
// part that was added by a newer version leaves m empty.
func (m *PacketPart) Consume(packet []byte) (rest []byte, err error) {
	field, rest, err := cutField(packet)
	if err != nil {
		return nil, err
	}
	*m = PacketPart{}
	return rest, m.UnmarshalVTUnsafe(field)
}

// Consume decodes the first change of a payload into m, which then aliases it, and returns the
// rest. A change that was added by a newer version leaves m empty.
func (m *Change) Consume(payload []byte) (rest []byte, err error) {
	field, rest, err := cutField(payload)
	if err != nil {
		return nil, err
	}
	*m = Change{}
	return rest, m.UnmarshalVTUnsafe(field)
}

// cutField splits b after its first field. Decoding b as a whole would lose the order among fields
// of different types.
func cutField(b []byte) (field, rest []byte, err error) {
	_, _, size := protowire.ConsumeField(b)
	if size < 0 {
		return nil, nil, protowire.ParseError(size)
	}
	return b[:size], b[size:], nil
}
