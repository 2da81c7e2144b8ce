package store

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestChecksum_ChangesWithEveryWriteAndSurvivesReplay(t *testing.T) {
	header := command.Header{Keyspace: command.Keyspace{Tenant: "t"}, Key: []byte("k"), Now: 1000}
	shard := command.ShardOfKey(header.Key)
	checksumOf := func(s *Store) (sum uint64) {
		s.Checksum(shard, func(checksum uint64) { sum = checksum })
		return sum
	}
	claim := command.Claim{Token: []byte("token"), Lease: time.Second}
	leader := New(Limits{})
	follower := New(Limits{})
	leader.OnChange(func(record []byte) { check.Must(t, follower.Restore(record)) })
	seen := map[uint64]bool{checksumOf(leader): true}
	for i, c := range []command.Command{
		&command.SessionCommit{Header: header, Value: []byte("data"), TTLMillis: 1000},
		&command.SessionOpen{Header: header, Claim: claim},
		&command.LockAcquire{Header: header, Claim: claim},
		&command.HashSet{Header: header, Pairs: [][]byte{[]byte("field"), []byte("1")}},
		&command.HashSet{Header: header, Pairs: [][]byte{[]byte("field"), []byte("2")}},
		&command.Set{Header: header, Value: []byte("value")},
		&command.Append{Header: header, Value: make([]byte, 1<<20), MaxLength: 2 << 20},
		&command.Expire{Header: header, Expiry: command.Expiry{TTLMillis: 1000}},
	} {
		leader.Apply(c)
		sum := checksumOf(leader)
		if seen[sum] {
			t.Errorf("command %d (%v) did not change the checksum", i, c.Op())
		}
		seen[sum] = true
		restored := New(Limits{})
		check.Must(t, restored.Restore(leader.AppendSnapshot(nil, shard)))
		if checksumOf(follower) != sum || checksumOf(restored) != sum {
			t.Errorf("command %d (%v): the replicas have different checksums", i, c.Op())
		}
	}
	// Servers of different versions compare checksums, so a new value needs a new ChecksumVersion.
	check.Golden(t, "checksum", binary.BigEndian.AppendUint64([]byte{ChecksumVersion}, checksumOf(leader)))
}

func TestChecksum_CoversImportedFlag(t *testing.T) {
	checksumOf := func(imported bool) uint64 {
		var c checksummer
		c.addSession(&session{keyspace: new(keyspace), imported: imported})
		return c.sum
	}
	if checksumOf(true) == checksumOf(false) {
		t.Error("replicas that disagree on the flag have the same checksum")
	}
}
