package cluster

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// errMalformed is returned when a peer message or a WAL record cannot be decoded.
var errMalformed = errors.New("malformed cluster message")

// appendMessage appends the encoding of a control message to b.
func appendMessage(b []byte, message any) []byte { return command.AppendCBOR(b, message) }

// decodeMessage decodes and validates the first message in b, and returns the bytes that follow it.
// The message does not alias b. Errors wrap errMalformed.
func decodeMessage(b []byte, message any) (rest []byte, err error) {
	rest, err = command.DecodeCBOR(b, message)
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

func (m *item) validate() error { return validateGroup(m.Group) }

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
