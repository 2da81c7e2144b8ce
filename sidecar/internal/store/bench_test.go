package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func BenchmarkGet(b *testing.B) {
	d := newDesk(b)
	d.set("key", "a value of some twenty bytes", 0)
	c := &command.Get{Header: command.Header{Now: d.now, Keyspace: d.in, Key: []byte("key")}}
	b.ReportAllocs()
	for b.Loop() {
		d.s.Apply(c)
	}
}

func BenchmarkSet(b *testing.B) {
	for _, size := range []int{20, 4096} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			d := newDesk(b)
			c := &command.Set{
				Header: command.Header{Now: d.now, Keyspace: d.in, Key: []byte("key")},
				Expiry: command.Expiry{TTLMillis: 60_000},
				Value:  make([]byte, size),
			}
			b.ReportAllocs()
			for b.Loop() {
				d.s.Apply(c)
			}
		})
	}
}

// BenchmarkSession measures what each PHP request does: open a session with its lock, then write 4
// KiB and release the lock.
func BenchmarkSession(b *testing.B) {
	d := newDesk(b)
	open := &command.SessionOpen{
		Header: command.Header{Now: d.now, Keyspace: d.in, Key: []byte("0123456789abcdef")},
		Claim:  command.Claim{Token: []byte("0123456789abcdef0123456789abcdef"), Lease: 30 * time.Second, Client: &command.ClientInfo{}},
	}
	commit := &command.SessionCommit{
		Header:    command.Header{Now: d.now, Keyspace: d.in, Key: open.Key},
		Guard:     command.Guard{Token: open.Token},
		Value:     make([]byte, 4096),
		TTLMillis: 1_440_000,
		Release:   true,
	}
	b.ReportAllocs()
	for b.Loop() {
		d.s.Apply(open)
		commit.FencingToken = open.Response.FencingToken
		d.s.Apply(commit)
		if !commit.Response.Released {
			b.Fatal("the commit did not release")
		}
	}
}
