package store

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func BenchmarkGet(b *testing.B) {
	fx := newFixture(b)
	fx.set("key", "a value of some twenty bytes", 0)
	c := &command.Get{Header: command.Header{Now: fx.now, Keyspace: fx.keyspace, Key: []byte("key")}}
	b.ReportAllocs()
	for b.Loop() {
		fx.store.Apply(c)
	}
}

func BenchmarkSet(b *testing.B) {
	for _, size := range []int{20, 4096} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			fx := newFixture(b)
			c := &command.Set{
				Header: command.Header{Now: fx.now, Keyspace: fx.keyspace, Key: []byte("key")},
				Expiry: command.Expiry{TTLMillis: 60_000},
				Value:  make([]byte, size),
			}
			b.ReportAllocs()
			for b.Loop() {
				fx.store.Apply(c)
			}
		})
	}
}

// BenchmarkSetInFullStore measures a cache write that evicts, while newer sessions exceed their shares.
func BenchmarkSetInFullStore(b *testing.B) {
	const limit = 32 << 20
	fx := newFixture(b)
	fx.store = New(Limits{Total: limit})
	now := fx.now
	fx.now += 24 * time.Hour.Milliseconds()
	for i := range 8000 {
		fx.mustVisit(fmt.Sprint("visitor", i), string(make([]byte, 2000)))
		if i%2 == 0 {
			fx.mustVisit(fmt.Sprint("visitor", i), string(make([]byte, 2000)))
		}
	}
	c := &command.Set{Header: command.Header{Now: now, Keyspace: fx.keyspace}, Value: randomBytes(900), Evictable: true}
	write := func(i int) {
		c.Key = strconv.AppendInt(c.Key[:0], int64(i), 10)
		fx.store.Apply(c)
	}
	for i := range limit / len(c.Value) {
		write(-i)
	}
	b.ReportAllocs()
	for i := 1; b.Loop(); i++ {
		write(i)
	}
}

// BenchmarkSession measures the locked cycle of a PHP request: open, write 4 KiB and release.
func BenchmarkSession(b *testing.B) {
	fx := newFixture(b)
	open := &command.SessionOpen{
		Header: command.Header{Now: fx.now, Keyspace: fx.keyspace, Key: []byte("0123456789abcdef")},
		Claim: command.Claim{
			Token:  []byte("0123456789abcdef0123456789abcdef"),
			Lease:  30 * time.Second,
			Client: &command.ClientInfo{},
		},
	}
	commit := &command.SessionCommit{
		Header:    command.Header{Now: fx.now, Keyspace: fx.keyspace, Key: open.Key},
		Guard:     command.Guard{Token: open.Token},
		Value:     make([]byte, 4096),
		TTLMillis: 1_440_000,
		Release:   true,
	}
	b.ReportAllocs()
	for b.Loop() {
		fx.store.Apply(open)
		commit.FencingToken = open.Response.FencingToken
		fx.store.Apply(commit)
		if !commit.Response.Released {
			b.Fatal("commit did not release the lock")
		}
	}
}

// BenchmarkScan measures a whole iteration over three million keys, in pages of 1,000.
func BenchmarkScan(b *testing.B) {
	fx := newFixture(b)
	for i := range 3_000_000 {
		fx.set(fmt.Sprint("cache:product:", i), "value", 0)
	}
	b.ReportAllocs()
	for b.Loop() {
		for cursor, isDone := uint64(0), false; !isDone; isDone = cursor == 0 {
			cursor = commandtest.Run(fx.apply, &command.Scan{Cursor: cursor, Limit: 1000}).Response.Cursor
		}
	}
}
