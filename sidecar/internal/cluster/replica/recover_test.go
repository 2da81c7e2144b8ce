package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// survivorJournal is a handwritten journal that affects only the group of recoveredKey.
type survivorJournal [][]byte

var (
	recoveredKey   = command.ForKey(command.Keyspace{Tenant: "t"}, []byte("key"))
	recoveredGroup = membership.GroupOfKey(recoveredKey.Key)
)

const recoveryTime = int64(1_800_000_000_000)

// encodeSet returns the store record that sets recoveredKey for a minute.
func encodeSet(value string) (record []byte) {
	s := store.New(store.Limits{})
	s.OnChange(func(b []byte) { record = bytes.Clone(b) })
	s.Apply(commandtest.New(command.OpSet, commandtest.Args{
		"Keyspace": recoveredKey.Keyspace, "Key": recoveredKey.Key, "Now": recoveryTime, "Value": value, "TTLMillis": 60_000,
	}))
	return record
}

// newSurvivorJournal returns a journal whose snapshot has the value "snapshot" and ends at base.
func newSurvivorJournal(uuid, server string, base position, state storeState) survivorJournal {
	replica := persistedReplica{
		id:    membership.ReplicaID(membership.ServerID(server), 1),
		base:  logBase{base, &pb.ConfState{}},
		store: storeStatus{State: state},
	}
	members := membership.Membership{
		UUID: uuid, Version: 1, Replicas: 1, Servers: []membership.Server{{Name: "a"}, {Name: "b", Slot: 1}},
	}
	return survivorJournal{encodeSet("snapshot"), encodeMembership(members, false), replica.encodeBase(recoveredGroup)}
}

// withEntry appends an entry, which is not known to be committed.
func (j survivorJournal) withEntry(index, term uint64, value string) survivorJournal {
	entry := &pb.Entry{Index: &index, Term: &term, Data: appendEntryRecord(nil, encodeSet(value))}
	return append(j, encodeWALEntry(recoveredGroup, entry))
}

func (j survivorJournal) replay(state *store.Store, restoreLog func([]byte) error) (err error) {
	for _, record := range j {
		if journal.IsClusterRecord(record) {
			err = errors.Join(err, restoreLog(record))
		} else {
			err = errors.Join(err, state.Restore(record))
		}
	}
	return err
}

// recoverKey returns the outcome of the key's group, and its value at the given local time.
func recoverKey(t *testing.T, now int64, journals ...survivorJournal) (RecoveredGroup, string) {
	t.Helper()
	var recovery Recovery
	for _, j := range journals {
		check.Must(t, recovery.AddSurvivor(0, j.replay))
	}
	recovered := store.New(store.Limits{})
	check.Must(t, recovery.EmitRecords(now, recovered.Restore))
	get := &command.Get{Header: recoveredKey}
	get.Now = now
	recovered.Apply(get)
	return recovery.Groups()[recoveredGroup], commandtest.Value(get)
}

func TestRecovery_UsesBestLog(t *testing.T) {
	base := position{Index: 5, Term: 1}
	intact := func(server string) survivorJournal { return newSurvivorJournal("uuid", server, base, storeConsistent) }
	diverged := func(server string) survivorJournal { return newSurvivorJournal("uuid", server, base, storeDiverged) }
	removed := append(intact("b").withEntry(6, 3, "removed"), encodeStoreStatus(recoveredGroup, 1, storeStatus{}))
	for name, test := range map[string]struct {
		a, b          survivorJournal
		state         RecoveryState
		server, value string
	}{
		"longer log": {
			intact("a").withEntry(6, 1, "old"), intact("b").withEntry(6, 1, "old").withEntry(7, 1, "new"),
			GroupRecovered, "b", "new",
		},
		"later term": {
			intact("a").withEntry(6, 2, "new"), intact("b").withEntry(6, 1, "old").withEntry(7, 1, "old"),
			GroupRecovered, "a", "new",
		},
		"overwritten entries": {
			intact("a").withEntry(6, 1, "old").withEntry(7, 1, "old").withEntry(6, 2, "new"), intact("b"),
			GroupRecovered, "a", "new",
		},
		"diverged with the same log": {diverged("a"), intact("b"), GroupRecovered, "b", "snapshot"},
		"diverged with a longer log": {diverged("a").withEntry(6, 1, "new"), intact("b"), GroupDiverged, "a", "new"},
		"removed replica":            {intact("a"), removed, GroupRecovered, "a", "snapshot"},
		"first snapshot incomplete":  {newSurvivorJournal("uuid", "a", position{}, storeDiverged), removed, GroupMissing, "", ""},
		"first snapshot not begun":   {newSurvivorJournal("uuid", "a", position{}, storeConsistent), removed, GroupMissing, "", ""},
		"gap in the log":             {intact("a").withEntry(8, 1, "new"), removed, GroupMissing, "", ""},
	} {
		for _, journals := range [][]survivorJournal{{test.a, test.b}, {test.b, test.a}} {
			g, value := recoverKey(t, recoveryTime, journals...)
			if g.State != test.state || g.Server != test.server || value != test.value {
				t.Errorf("%s: state %d from %q with value %q, want %d from %q with %q",
					name, g.State, g.Server, value, test.state, test.server, test.value)
			}
		}
	}
}

func TestRecovery_AppliesClockOffset(t *testing.T) {
	const offset = -3_600_000 // the survivor's clock is an hour ahead of the group's
	j := append(newSurvivorJournal("uuid", "a", position{Index: 5, Term: 1}, storeConsistent), encodeClock(recoveredGroup, offset, 0))
	for elapsed, want := range map[int64]string{59_999: "snapshot", 60_000: ""} {
		if _, value := recoverKey(t, recoveryTime-offset+elapsed, j); value != want {
			t.Errorf("after %d ms: value %q, want %q", elapsed, value, want)
		}
	}
}

func TestRecovery_RejectsForeignDirectories(t *testing.T) {
	var recovery Recovery
	if err := recovery.AddSurvivor(0, survivorJournal{encodeSet("standalone")}.replay); !errors.Is(err, errNoCluster) {
		t.Errorf("standalone data: %v", err)
	}
	check.Must(t, recovery.AddSurvivor(0, newSurvivorJournal("first", "a", position{}, storeConsistent).replay))
	err := recovery.AddSurvivor(0, newSurvivorJournal("second", "b", position{}, storeConsistent).replay)
	if err == nil || !strings.Contains(err.Error(), "belongs to cluster second") {
		t.Errorf("another cluster: %v", err)
	}
}

func TestUnwrapRecord_RejectsServerWithPeers(t *testing.T) {
	members := membership.Membership{
		UUID: "uuid", Version: 1, Replicas: 1, Servers: []membership.Server{{Name: "a"}, {Name: "b", Slot: 1}},
	}
	if _, err := UnwrapRecord(encodeMembership(members, false)); !errors.Is(err, errHasPeers) {
		t.Errorf("UnwrapRecord() = %v, want errHasPeers", err)
	}
}
