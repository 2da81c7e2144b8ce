package replica

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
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
	if v, ok := message.(interface{ Validate() error }); ok && err == nil {
		err = v.Validate()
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

// validateMembership accepts nil, which stands for an absent field.
func validateMembership(m *membership.Membership) error {
	if m == nil {
		return nil
	}
	return m.Validate()
}

func (m *snapshotMetadata) Validate() error { return validateMembership(m.Membership) }

func (r *checksumRequest) Validate() error {
	if r.Shard < 0 || r.Shard >= shardsPerGroup {
		return fmt.Errorf("shard %d is out of range", r.Shard)
	}
	return nil
}

func (m *item) Validate() error {
	return errors.Join(validateGroup(m.Group), validateMembership(m.Membership))
}

// splitKind splits a WAL record into its kind byte and its body. The kind of an empty input is
// zero, which is never valid.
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

func positionOf(e *pb.Entry) position { return position{Index: e.GetIndex(), Term: e.GetTerm()} }

// logBase is the point up to which a log is compacted. Earlier changes exist only in the store.
type logBase struct {
	position
	conf *pb.ConfState
}

func newSnapshotMetadata(b logBase, status storeStatus) snapshotMetadata {
	return snapshotMetadata{Base: b.position, Config: newGroupConfig(b.conf), Store: status}
}

func (m *snapshotMetadata) toBase() logBase { return logBase{m.Base, m.Config.toRaft()} }
