package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// anyCommand returns a command on one of a few keys, so that commands affect each other.
func anyCommand(rnd *rand.Rand, now int64) command.Command {
	return randomCommand(rnd, singleKeyOps[rnd.IntN(len(singleKeyOps))], now)
}

var singleKeyOps = commandtest.SingleKeyOps()

func randomCommand(rnd *rand.Rand, op command.Op, now int64) command.Command {
	pick := func(of ...string) []byte { return []byte(of[rnd.IntN(len(of))]) }
	return commandtest.New(op, commandtest.Args{
		"Now": now, "Keyspace": command.Keyspace{Tenant: "t", Bucket: string(pick("", "b"))},
		"Key": pick("a", "b", "c", "d"), "Token": pick("t1", "t2", "t3"),
		"Value": pick("", "1", "-7", strings.Repeat("wide ", 400)), "Increment": pick("", "1", "-7"),
		"Expected": pick("1", "-7"), "Delta": rnd.IntN(5), "Limit": 1 << 20, "MaxLength": 1 << 20,
		"TTLMillis": rnd.IntN(3) * 500, "Lease": millis(1 + rnd.Int64N(2000)),
		"If": rnd.IntN(5), "MustExist": rnd.IntN(5) == 0, "KeepTTL": rnd.IntN(2) == 0,
		"Release": rnd.IntN(2) == 0, "Touch": rnd.IntN(4) == 0, "Shared": rnd.IntN(2) == 0, "Bound": rnd.IntN(2) == 0,
		"Client":       &command.ClientInfo{PID: rnd.IntN(9), SAPI: "cli", Script: "x.php", LivenessID: now & 1 << 50},
		"FencingToken": uint64(now)<<stampBits + rnd.Uint64N(3),
		"Label":        [][]byte{nil, {}, []byte("user:1"), []byte("user:2")}[rnd.IntN(4)],
		"Pairs":        [][]byte{pick("f", "g"), pick("1", "2")},
		"Fields":       [][]byte{pick("f", "g"), pick("1", "2")},
		"Field":        pick("f", "g"),
	})
}

// someChange returns a command of any kind, including those that change several shards, and those
// on locks with many holders.
func someChange(rnd *rand.Rand, now int64) command.Command {
	pick := func(ops ...command.Op) command.Op { return ops[rnd.IntN(len(ops))] }
	spread := func(c command.Command) command.Command { // over the keys of many shards
		c.Head().Key = fmt.Appendf(nil, "%s%d", c.Head().Key, rnd.IntN(20))
		return c
	}
	header := command.Header{Now: now, Keyspace: command.Keyspace{Tenant: "t"}}
	switch n := rnd.IntN(100); {
	case n == 0:
		return commandtest.New(pick(command.OpFlush, command.OpFlushTenant), commandtest.Args{"Header": header})
	case n == 1:
		header.Only = &command.ShardSet{rnd.Uint64(), rnd.Uint64() & rnd.Uint64()}
		return &command.Flush{Header: header}
	case n < 4:
		header.Key = fmt.Append(nil, "a", rnd.IntN(20))
		return &command.Rename{Header: header, NewKey: fmt.Append(nil, "b", rnd.IntN(20))}
	case n < 6:
		batch := &command.Batch{Header: header}
		for range 5 {
			batch.Commands = append(batch.Commands, spread(randomCommand(rnd, pick(command.OpSet, command.OpDelete, command.OpGetDelete), now)))
		}
		if rnd.IntN(4) == 0 {
			batch.Commands[2] = &command.Flush{Header: header}
		}
		return batch
	case n < 30:
		op := command.OpLockAcquire
		if rnd.IntN(7) < 3 {
			op = pick(command.OpLockRelease, command.OpLockRenew, command.OpLockInspect)
		}
		header.Key = fmt.Append(nil, "l", rnd.IntN(2))
		return commandtest.New(op, commandtest.Args{
			"Header": header, "Token": fmt.Append(nil, "t", rnd.IntN(30)),
			"Lease": millis(rnd.Int64N(40) * 5000), "Shared": rnd.IntN(100) > 0,
		})
	}
	return spread(anyCommand(rnd, now))
}

// sweepAll drops everything that has expired at now.
func sweepAll(s *Store, now int64) {
	for shard := range command.Shards {
		s.Apply(&command.Sweep{Header: command.Header{Now: now}, Shard: shard, Limit: 1000})
	}
}

// dump returns the sorted records of every entry.
func dump(s *Store) (entries [][]byte) {
	for shard := range command.Shards {
		s.Snapshot(shard, func(record []byte) {
			if recordKind(record[0]) != recState {
				entries = append(entries, bytes.Clone(record))
			}
		})
	}
	slices.SortFunc(entries, bytes.Compare)
	return entries
}

func restore(t *testing.T, s *Store, records ...[]byte) {
	t.Helper()
	for _, record := range records {
		if err := s.Restore(record); err != nil {
			t.Fatalf("restore %q: %v", record, err)
		}
	}
}

// logOf returns the records that the store makes from now on.
func logOf(s *Store) *[][]byte {
	log := new([][]byte)
	s.OnChange(func(record []byte) { *log = append(*log, bytes.Clone(record)) })
	return log
}

// TestRecordsGiveTheSameStore replays all records; a snapshot that is made while service goes on,
// with the records since any time before it; and the records for another host, which had other
// entries before.
func TestRecordsGiveTheSameStore(t *testing.T) {
	most := 0
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 7))
		now := int64(1_700_000_000_000)
		original, leader, replayed, caughtUp, copied := newStore(), newStore(), newStore(), newStore(), newStore()
		log := logOf(original)
		for range 500 {
			copied.Apply(someChange(rnd, now))
		}
		copied.OnCopy(func(int, []byte) { t.Error("a restored record is copied on") }, nil)
		var begun command.ShardSet
		leader.OnCopy(func(shard int, record []byte) {
			if got := ShardOf(record); got != shard {
				t.Fatalf("a record of shard %d says that it is of %d: %q", shard, got, record)
			}
			if begun.Has(shard) {
				restore(t, copied, record)
			}
		}, nil)
		var snapshot [][]byte
		since := 0
		for i := range 3000 {
			now += int64(rnd.IntN(100))
			c := someChange(rnd, now)
			original.Apply(c)
			leader.Apply(c)
			if i == 1000 {
				since = rnd.IntN(len(*log))
			}
			if shard := i - 1000; shard >= 0 && shard < command.Shards {
				original.Snapshot(shard, func(record []byte) { snapshot = append(snapshot, bytes.Clone(record)) })
				restore(t, copied, leader.Copy(nil, shard))
				begun.Add(shard)
			}
		}
		sweepAll(original, now)
		sweepAll(leader, now)
		restore(t, replayed, *log...)
		restore(t, caughtUp, snapshot...)
		restore(t, caughtUp, (*log)[since:]...)
		for _, l := range commandtest.Run(original.Apply, &command.ListHeldLocks{Header: command.Header{Now: now}, Limit: 1000}).Response.Locks {
			most = max(most, len(l.Holds))
		}
		want, size := dump(original), original.Size()
		for name, s := range map[string]*Store{"all records": replayed, "snapshot and records": caughtUp, "copy": copied, "leader": leader} {
			got := dump(s)
			for i := range max(len(got), len(want)) {
				if i >= len(got) || i >= len(want) || !bytes.Equal(got[i], want[i]) {
					t.Fatalf("seed %d, %s: from entry %d on\n got %.300q\nwant %.300q", seed, name, i, got[min(i, len(got)):], want[min(i, len(want)):])
				}
			}
			if got := s.Size(); got > size*11/10 || got < size*9/10 {
				t.Errorf("seed %d, %s: %d bytes are accounted for, the original has %d", seed, name, got, size)
			}
			if got, want := forgotten(s), forgotten(original); got != want {
				t.Errorf("seed %d, %s: the highest forgotten fences are %v, want %v", seed, name, got, want)
			}
		}
	}
	if most <= fewHolds {
		t.Errorf("no lock had more than %d holders", most)
	}
}

// forgotten drops all sessions and returns the highest forgotten fence of each shard. It must know
// of all sessions that were there, also of those that a later one replaced.
func forgotten(s *Store) (fences [command.Shards]uint64) {
	for i := range fences {
		sh := &s.tenant("t").shards[i]
		for _, sp := range sh.spaces {
			for _, x := range sp.sessions {
				x.drop(sh)
			}
		}
		fences[i] = sh.forgotten
	}
	return fences
}

// TestLargeEntriesAreSnapshotInPieces: no record grows with the number of a lock's holders or of a
// hash's fields, or with the bytes that were appended to a string.
func TestLargeEntriesAreSnapshotInPieces(t *testing.T) {
	for limit, c := range map[int]command.Command{
		2000: &command.LockAcquire{
			Claim:  command.Claim{Client: &command.ClientInfo{Script: string(bytes.Repeat([]byte("x"), 1000))}},
			Shared: true,
		},
		2 * piece:   &command.HashSet{},
		piece + 100: &command.Append{Value: noise(3000), MaxLength: 1 << 30},
	} {
		s, restored := newStore(), newStore()
		c.Head().Key = []byte("k")
		for i := range maxShown {
			commandtest.Set(c, commandtest.Args{"Token": fmt.Sprint(i), "Pairs": [][]byte{fmt.Append(nil, i), noise(5000)}})
			s.Apply(c)
		}
		for shard := range command.Shards {
			s.Snapshot(shard, func(record []byte) {
				if len(record) > limit {
					t.Errorf("command %d: a record has %d bytes", c.Op(), len(record))
				}
				restore(t, restored, record)
			})
		}
		if got, want := dump(restored), dump(s); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("command %d: another entry came back", c.Op())
		}
	}
}

// TestAStepOnSeveralKeysIsOneRecord: if a daemon dies while it writes, the journal has the whole
// step or nothing of it.
func TestAStepOnSeveralKeysIsOneRecord(t *testing.T) {
	s := newStore()
	log := logOf(s)
	set := func(key string) command.Command { return &command.Set{Header: forKey(key), Value: []byte("v")} }
	steps := []struct {
		c     command.Command
		after string // the keys
	}{
		{set("a"), "a"},
		{&command.Rename{Header: forKey("a"), NewKey: []byte("b")}, "b"},
		{&command.Batch{Commands: []command.Command{set("c"), set("d"), &command.Flush{}, set("e")}}, "e"},
		{&command.Flush{Header: command.Header{Only: &command.ShardSet{1 << 63, 1 << 63, 1 << 63, 1 << 63}}}, "e"},
		{&command.Flush{}, ""},
	}
	for i, step := range steps {
		s.Apply(step.c)
		if len(*log) != i+1 || !IsCache((*log)[i]) {
			t.Fatalf("step %d: there are %d records, or the last is not about values", i, len(*log))
		}
		replayed := newStore()
		restore(t, replayed, *log...)
		if got := commandtest.Run(replayed.Apply, &command.Scan{Limit: 10}).Response.Keys; fmt.Sprint(got) != "["+step.after+"]" {
			t.Errorf("after step %d a replay has the keys %v, want %s", i, got, step.after)
		}
	}
}

// TestWhereValuesAreLeftOutOlderOnesDoNotComeBack: sessions stay.
func TestWhereValuesAreLeftOutOlderOnesDoNotComeBack(t *testing.T) {
	d := newDesk(t)
	d.set("k", "old", 0)
	d.commit("sid", &command.SessionCommit{Value: []byte("data")})
	restore(t, d.s, NoValues())
	if st := commandtest.Run(d.do, &command.GetStats{}).Response; st.Values != 0 || st.Sessions != 1 {
		t.Errorf("there are %d values and %d sessions", st.Values, st.Sessions)
	}
}

// TestPromise3HoldsAcrossAReplay: the store forgot a writer's entry, and a write without a lock
// replaced it. The writer is still refused after a replay.
func TestPromise3HoldsAcrossAReplay(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	log := logOf(d.s)
	late := d.open("sid", "late", 1000)
	d.now += 1000 + remember
	d.commit("sid", &command.SessionCommit{Value: []byte("newer")})
	restore(t, replayed.s, *log...)
	replayed.now = d.now
	for name, d := range map[string]*desk{"original": d, "replayed": replayed} {
		if r := d.write("sid", "late", late.Response.FencingToken, "stale"); r.Status != command.Refused {
			t.Errorf("%s: the stale write was accepted: %+v", name, r)
		}
	}
}

// TestALockOfASessionIsRecordedWithoutItsData: this also holds if the data came from a replay.
func TestALockOfASessionIsRecordedWithoutItsData(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	log := logOf(d.s)
	d.commit("id", &command.SessionCommit{Value: noise(10_000)})
	restore(t, replayed.s, *log...)
	log = logOf(replayed.s)
	grant := replayed.open("id", "t", 1000)
	replayed.commit("id", &command.SessionCommit{
		Guard:   command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken},
		Touch:   true,
		Release: true,
	})
	if len(*log) != 2 || len(slices.Concat(*log...)) > 600 {
		t.Errorf("%d records have %d bytes", len(*log), len(slices.Concat(*log...)))
	}
}

// FuzzRestore: any bytes are either a record or refused. Nothing panics.
func FuzzRestore(f *testing.F) {
	s := newStore()
	s.OnChange(func(record []byte) { f.Add(bytes.Clone(record)) })
	rnd := rand.New(rand.NewPCG(1, 2))
	for i := range int64(200) {
		s.Apply(anyCommand(rnd, 1_700_000_000_000+i))
	}
	s.Apply(&command.Flush{Header: command.Header{Only: &command.ShardSet{1, 2, 3, 4}}})
	f.Add(s.Copy(nil, 5))
	f.Fuzz(func(t *testing.T, record []byte) {
		if err := newStore().Restore(record); err != nil && !errors.Is(err, ErrRecord) {
			t.Fatal(err)
		}
	})
}
