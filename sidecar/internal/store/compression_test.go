package store

import (
	"bytes"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var compressions = map[string]command.Compression{"s2": command.S2, "zstd": command.Zstd, "none": command.NoCompression}

// The reader stands for a follower, and for a daemon that restarts with another setting.
func TestCompression_ReplicasAgreeWhateverTheirSetting(t *testing.T) {
	header := command.Header{Keyspace: command.Keyspace{Tenant: "t"}, Key: []byte("k"), Now: 1000}
	shard := command.ShardOfKey(header.Key)
	checksumOf := func(s *Store) (sum uint64) {
		s.Checksum(shard, func(checksum uint64) { sum = checksum })
		return sum
	}
	// The first byte of an S2 block depends on the length; 0x28 starts a zstd frame.
	for _, length := range []int{1 << 10, 1<<10 + 0x28, 100_000, 2 << 20} {
		value := bytes.Repeat([]byte("row;"), length/4)
		for writerName, writerSetting := range compressions {
			for readerName, readerSetting := range compressions {
				leader := New(Limits{Compression: writerSetting})
				follower := New(Limits{Compression: readerSetting})
				leader.OnChange(func(record []byte) { check.Must(t, follower.Restore(record)) })
				set := &command.Set{Header: header, Value: value}
				leader.Apply(set)
				if isCompressed := set.Compressed != nil; isCompressed == (writerSetting == command.NoCompression) {
					t.Errorf("%s, %d bytes: compressed = %v", writerName, length, isCompressed)
				}
				restored := New(Limits{Compression: readerSetting})
				check.Must(t, restored.Restore(leader.AppendSnapshot(nil, shard)))
				for _, replica := range []*Store{follower, restored} {
					if checksumOf(replica) != checksumOf(leader) {
						t.Errorf("%s to %s, %d bytes: the checksums differ", writerName, readerName, length)
					}
					get := &command.Get{Header: header}
					get.MaxResponseBytes = int64(length) // returns the stored form
					replica.Apply(get)
					if got := get.Response.Append([]byte("reply:")); string(got) != "reply:"+string(value) {
						t.Errorf("%s to %s, %d bytes: the value differs", writerName, readerName, length)
					}
				}
			}
		}
	}
}
