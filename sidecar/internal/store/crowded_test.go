package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// crowd changes thousands of entries of one shard at random. Unlike the few keys of the reference
// model, they split and merge pages, and are relocated.
type crowd struct {
	*fixture
	random    *rand.Rand
	keys      []string
	isGrowing bool
}

func (c *crowd) randomData() []byte {
	sizes := []int{0, 1, 30, 500, maxPackedLen - 1, maxPackedLen, maxPackedLen + 1, 3000}
	data := make([]byte, sizes[c.random.IntN(len(sizes))])
	incompressible := data
	if c.random.IntN(2) == 0 {
		incompressible = data[:len(data)/10]
	}
	for i := range incompressible {
		incompressible[i] = byte(c.random.Uint32())
	}
	return data
}

func (c *crowd) randomHeader() command.Header {
	keyspace := command.Keyspace{Tenant: "default"}
	if c.random.IntN(8) == 0 {
		n := c.random.IntN(300)
		keyspace.Bucket = fmt.Sprintf("%0*d", n%100, n)
	}
	return command.ForKey(keyspace, []byte(c.keys[c.random.IntN(len(c.keys))]))
}

func (c *crowd) randomValueCommand() command.Command {
	h := c.randomHeader()
	if !c.isGrowing && c.random.IntN(12) > 0 {
		return &command.Delete{Header: h}
	}
	expiry := command.Expiry{TTLMillis: c.random.Int64N(2) * c.random.Int64N(20_000)}
	field := fmt.Append(nil, c.random.IntN(2))
	switch c.random.IntN(8) {
	case 0:
		return &command.Set{Header: h, Expiry: expiry, Value: c.randomData(), Evictable: c.random.IntN(2) == 0}
	case 1:
		return &command.Append{Header: h, Value: c.randomData(), MaxLength: 1 << 20}
	case 2:
		return &command.Incr{Header: h, Delta: 1}
	case 3:
		return &command.IncrFloat{Header: h, Increment: fmt.Append(nil, "1e", c.random.IntN(2000))}
	case 4:
		return &command.Expire{Header: h, Expiry: expiry}
	case 5:
		return &command.HashSet{Header: h, Pairs: [][]byte{field, c.randomData()}}
	case 6:
		return &command.HashDelete{Header: h, Fields: [][]byte{field}}
	}
	return &command.Get{Header: h}
}

func (c *crowd) randomCommand() command.Command {
	h := c.randomHeader()
	ttl := 1 + c.random.Int64N(15_000)
	claim := command.Claim{Token: []byte("t"), Lease: millis(ttl), Client: &command.ClientInfo{}}
	switch c.random.IntN(20) {
	case 0, 1, 2:
		return &command.Rename{Header: h, NewKey: c.randomHeader().Key}
	case 3, 4:
		return &command.Batch{Atomic: true, Commands: []command.Command{c.randomValueCommand(), c.randomValueCommand()}}
	case 5, 6:
		return &command.SessionCommit{Header: h, Value: c.randomData(), Label: fmt.Append(nil, c.random.IntN(500)), TTLMillis: ttl}
	case 7:
		return &command.SessionOpen{Header: h, Claim: claim}
	case 8:
		return &command.LockAcquire{Header: h, Claim: claim}
	}
	return c.randomValueCommand()
}

func (c *crowd) run(steps int) {
	for range steps {
		c.now++
		c.apply(c.randomCommand())
	}
}

// assertSameValuesAs compares the first shard, and the memory that is charged for values.
func (c *crowd) assertSameValuesAs(name string, other *Store) {
	c.t.Helper()
	var got, want uint64
	other.Checksum(0, func(checksum uint64) { got = checksum })
	c.store.Checksum(0, func(checksum uint64) { want = checksum })
	if got != want {
		c.t.Fatalf("the checksum of the %s is %x, want %x", name, got, want)
	}
	if got, want := other.total.valueBytes(), c.store.total.valueBytes(); got != want {
		c.t.Fatalf("the %s charges %d bytes for its values, want %d", name, got, want)
	}
}

func TestCrowdedShard_SurvivesReplicationAndConcurrentSnapshots(t *testing.T) {
	const stepsPerRound, stepsPerPause = 4000, 500
	seeds, rounds := uint64(6), 24
	if testing.Short() {
		seeds, rounds = 1, 8
	}
	for seed := range seeds {
		c := &crowd{fixture: newFixture(t), random: rand.New(rand.NewPCG(seed, 1)), keys: keysInShard(2000)}
		limits := Limits{Eviction: Eviction(seed % 3)}
		c.store = New(limits)
		replica := New(limits)
		var log [][]byte
		c.store.OnChange(func(record []byte) {
			restore(t, replica, record)
			log = append(log, bytes.Clone(record))
		})
		for round := range rounds {
			c.isGrowing = round%4 == 0
			log = nil
			recovered := New(limits)
			c.store.SnapshotInParts(0, func(record []byte) { restore(t, recovered, record) }, func() { c.run(stepsPerPause) })
			c.run(stepsPerRound)
			if round%8 == 7 {
				c.now += 2 * retentionMillis
			}
			c.sweep()
			for _, record := range log {
				restore(t, recovered, record)
			}
			c.assertSameValuesAs("replica", replica)
			c.assertSameValuesAs("recovered store", recovered)
			c.assertInvariants()
			c.auditMemory()
		}
		if c.store.Size() != replica.Size() {
			t.Errorf("seed %d: the store is charged %d bytes, and its replica %d", seed, c.store.Size(), replica.Size())
		}
	}
}
