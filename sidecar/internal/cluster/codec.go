package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/fxamacker/cbor/v2"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// errMalformed is returned when a peer message or a WAL record cannot be decoded.
var errMalformed = errors.New("malformed cluster message")

// Strings are encoded as byte strings because keys need not be valid UTF-8. Array lengths are
// bounded by the transport's frame size.
var (
	messageEncoder = mustBuildMode(cbor.EncOptions{String: cbor.StringToByteString}.UserBufferEncMode())
	messageDecoder = mustBuildMode(cbor.DecOptions{
		ByteStringToString: cbor.ByteStringToStringAllowed,
		MaxArrayElements:   math.MaxInt32,
	}.DecMode())
)

func mustBuildMode[T any](mode T, err error) T {
	if err != nil {
		panic("cluster: invalid CBOR options: " + err.Error())
	}
	return mode
}

// appendMessage appends the encoding of message to b.
func appendMessage(b []byte, message any) []byte {
	buf := bytes.NewBuffer(b)
	if err := messageEncoder.MarshalToBuffer(message, buf); err != nil {
		panic("cluster: unsupported type in a message: " + err.Error())
	}
	return buf.Bytes()
}

// decodeMessage decodes and validates the first message in b, and returns the bytes that follow it.
// The message does not alias b. Errors wrap errMalformed.
func decodeMessage(b []byte, message any) (rest []byte, err error) {
	rest, err = messageDecoder.UnmarshalFirst(b, message)
	if v, ok := message.(interface{ validate() error }); ok && err == nil {
		err = v.validate()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return rest, nil
}

func validateGroup(group int) error {
	if group < 0 || group >= Groups {
		return fmt.Errorf("group %d is out of range", group)
	}
	return nil
}

func (h *receiptHeader) validate() error { return validateGroup(h.Group) }

func (m *item) validate() error {
	if m.Raft != nil {
		if m.Raft.Type < 0 {
			return fmt.Errorf("invalid Raft message type %d", m.Raft.Type)
		}
		for i := range m.Raft.Entries {
			if err := m.Raft.Entries[i].validate(); err != nil {
				return err
			}
		}
	}
	return validateGroup(m.Group)
}

func (e *logEntry) validate() error {
	if e.Type < pb.EntryNormal || e.Type > pb.EntryConfChangeV2 {
		return fmt.Errorf("unknown entry type %d", e.Type)
	}
	return nil
}

// encodeError returns a response of the given kind that carries an error message.
func encodeError(kind byte, message string) []byte {
	return appendMessage([]byte{kind}, &errorResponse{Message: message})
}

// decodeError returns the message of an errorResponse, or the reason why it cannot be decoded.
func decodeError(body []byte) string {
	var response errorResponse
	if _, err := decodeMessage(body, &response); err != nil {
		return err.Error()
	}
	return response.Message
}

// splitKind splits a request, response or WAL record into its kind byte and its body. The kind of
// an empty input is zero, which is never valid.
func splitKind(b []byte) (kind byte, body []byte) {
	if len(b) == 0 {
		return 0, nil
	}
	return b[0], b[1:]
}

// The payload of a normal Raft entry is a protobuf message, because a repeated field can be
// appended to in place and read without copying.
const tagEntryRecord protowire.Number = 1 // repeated bytes: store records

// appendEntryRecord adds a store record to an entry's payload.
func appendEntryRecord(payload, record []byte) []byte {
	payload = protowire.AppendTag(payload, tagEntryRecord, protowire.BytesType)
	return protowire.AppendBytes(payload, record)
}

// forEachEntryRecord calls visit for each store record in an entry's payload.
func forEachEntryRecord(payload []byte, visit func(record []byte)) error {
	for len(payload) > 0 {
		tag, wireType, size := protowire.ConsumeField(payload)
		if size < 0 {
			return fmt.Errorf("%w: entry payload: %w", errMalformed, protowire.ParseError(size))
		}
		if tag == tagEntryRecord && wireType == protowire.BytesType {
			_, _, tagSize := protowire.ConsumeTag(payload)
			record, _ := protowire.ConsumeBytes(payload[tagSize:]) // validated by ConsumeField
			visit(record)
		}
		payload = payload[size:]
	}
	return nil
}

// envelope is a Raft message with the timestamps that leases and the group clock need.
type envelope struct {
	*pb.Message

	// sentAt is the leader's clock when it sent a heartbeat, in ms; the response echoes it. In
	// election and leadership transfer messages it is the group's time.
	sentAt int64
	// offset is the group's time minus the leader's clock, in ms.
	offset int64
}

func newRaftMessage(m envelope) *raftMessage {
	entries := make([]logEntry, len(m.GetEntries()))
	for i, e := range m.GetEntries() {
		entries[i] = newLogEntry(e)
	}
	return &raftMessage{
		Type: m.GetType(), To: m.GetTo(), From: m.GetFrom(),
		Term: m.GetTerm(), LogTerm: m.GetLogTerm(), Index: m.GetIndex(), Commit: m.GetCommit(),
		Reject: m.GetReject(), RejectHint: m.GetRejectHint(), Context: m.GetContext(),
		Entries: entries, SentAt: m.sentAt, ClockOffset: m.offset,
	}
}

func (m *raftMessage) toEnvelope() envelope {
	message := &pb.Message{
		Type: &m.Type, To: &m.To, From: &m.From,
		Term: &m.Term, LogTerm: &m.LogTerm, Index: &m.Index, Commit: &m.Commit,
		Reject: &m.Reject, RejectHint: &m.RejectHint, Context: m.Context,
	}
	for _, e := range m.Entries {
		message.Entries = append(message.Entries, e.toRaft())
	}
	return envelope{Message: message, sentAt: m.SentAt, offset: m.ClockOffset}
}

func newLogEntry(e *pb.Entry) logEntry {
	return logEntry{Type: e.GetType(), Term: e.GetTerm(), Index: e.GetIndex(), Data: e.GetData()}
}

func (e *logEntry) toRaft() *pb.Entry {
	return &pb.Entry{Type: new(e.Type), Term: new(e.Term), Index: new(e.Index), Data: e.Data}
}

func newGroupConfig(c *pb.ConfState) groupConfig {
	return groupConfig{
		Voters: c.GetVoters(), Learners: c.GetLearners(), VotersOutgoing: c.GetVotersOutgoing(),
		LearnersNext: c.GetLearnersNext(), AutoLeave: c.GetAutoLeave(),
	}
}

func (c *groupConfig) toRaft() *pb.ConfState {
	return &pb.ConfState{
		Voters: c.Voters, Learners: c.Learners, VotersOutgoing: c.VotersOutgoing,
		LearnersNext: c.LearnersNext, AutoLeave: new(c.AutoLeave),
	}
}

// position identifies a log entry.
type position struct{ index, term uint64 }

func newLogPosition(p position) logPosition { return logPosition{Index: p.index, Term: p.term} }

func (p logPosition) toPosition() position { return position{p.Index, p.Term} }

// logBase is the point up to which a log is compacted. Earlier changes exist only in the store.
type logBase struct {
	position
	conf *pb.ConfState
}

func newSnapshotMetadata(b logBase, ahead position) snapshotMetadata {
	return snapshotMetadata{
		Base: newLogPosition(b.position), Config: newGroupConfig(b.conf), Ahead: newLogPosition(ahead),
	}
}

func (m *snapshotMetadata) toBase() logBase { return logBase{m.Base.toPosition(), m.Config.toRaft()} }
