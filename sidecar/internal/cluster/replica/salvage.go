package replica

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
)

var errHasPeers = errors.New("the directory belongs to one of several servers, whose peers rely on its log: " +
	"start the server, which sets the journal aside and recovers from the other replicas")

// UnwrapRecord returns the store records in a WAL record of a single server, whose log entries are
// never overwritten. It fails if the record shows that the cluster has other servers.
func UnwrapRecord(record []byte) (records [][]byte, err error) {
	if kind, body := splitKind(record); kind == recMembership {
		var r walRecord
		if _, err := decodeMessage(body, &r); err != nil {
			return nil, err
		}
		if r.Membership != nil && len(r.Membership.Servers) > 1 {
			return nil, errHasPeers
		}
	}
	return UnwrapAnyRecord(record)
}

// UnwrapAnyRecord is like UnwrapRecord for the WAL of any server. The records can include writes that
// were never committed.
func UnwrapAnyRecord(record []byte) (records [][]byte, err error) {
	if kind, body := splitKind(record); kind == recEntry {
		_, encoded := splitKind(body)
		entry := new(pb.Entry)
		if err := proto.Unmarshal(encoded, entry); err != nil {
			return nil, fmt.Errorf("%w: log entry: %w", errMalformed, err)
		}
		err = forEachStoreRecord(entry, func(record []byte) error {
			records = append(records, record)
			return nil
		})
	}
	return records, err
}

// forEachStoreRecord calls visit for each store record in a log entry, and stops at the first error.
func forEachStoreRecord(entry *pb.Entry, visit func(record []byte) error) error {
	if entry.GetType() != pb.EntryNormal {
		return nil
	}
	return forEachChange(entry.GetData(), func(change *replicapb.Change) error {
		if change.Record == nil {
			return nil
		}
		return visit(change.Record)
	})
}
