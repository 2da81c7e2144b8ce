package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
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
