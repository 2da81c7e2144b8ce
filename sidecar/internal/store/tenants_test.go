package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Versions, fencing tokens and rejections must not reveal another tenant's use of the same keys.
func TestTenants_ResponsesDoNotLeakActivity(t *testing.T) {
	run := func(busy bool) (responses []string) {
		fx := newFixture(t)
		key := sameShardKeys()[0]
		observe := func(name string, c command.Command) {
			c.Head().Key = key
			responses = append(responses, fmt.Sprintf("%s: %x", name, applyEncoded(fx.apply, c)))
		}
		runOtherTenant := func() {
			if !busy {
				return
			}
			fx.keyspace.Tenant = "other"
			defer func() { fx.keyspace.Tenant = "default" }()
			for _, name := range sameShardKeys()[:100] {
				for _, c := range []command.Command{
					&command.Set{Value: []byte("v")},
					&command.Delete{},
					&command.SessionOpen{Claim: command.Claim{Token: []byte("t"), Lease: time.Second}},
					// The session has no data, so the release purges it.
					&command.SessionRelease{Token: []byte("t")},
					&command.Set{Expiry: command.Expiry{TTLMillis: 1}, Value: []byte("v")},
				} {
					c.Head().Key = name
					fx.apply(c)
				}
			}
			fx.apply(&command.Flush{})
		}
		runOtherTenant()
		observe("version of a missing key", &command.GetVersion{})
		open := &command.SessionOpen{}
		observe("unlocked open", open)
		fencingToken := open.Response.FencingToken
		fx.now++
		runOtherTenant()
		observe("write to a purged session", &command.SessionCommit{
			Guard: command.Guard{Token: []byte("t"), FencingToken: fencingToken}, TTLMillis: 1000,
		})
		observe("set", &command.Set{Value: []byte("v")})
		observe("version", &command.GetVersion{})
		observe("removal", &command.Delete{})
		runOtherTenant()
		observe("version of a removed key", &command.GetVersion{})
		observe("statistics", &command.GetStats{})
		observe("a random key", &command.RandomKey{Seed: 99})
		return responses
	}
	quiet, busy := run(false), run(true)
	for i := range quiet {
		if quiet[i] != busy[i] {
			t.Errorf("with another active tenant:\n%s\nwant:\n%s", busy[i], quiet[i])
		}
	}
}

// This test deadlocks if a command locks another tenant's shard.
func TestTenants_DoNotShareMutexes(t *testing.T) {
	fx := newFixture(t)
	for i := range command.Shards {
		sh := &fx.store.tenant("other").shards[i]
		sh.mu.Lock()
		defer sh.mu.Unlock()
	}
	fx.set("k", "v", 0)
	fx.open("id", "t", 1000)
	fx.apply(&command.Flush{})
	fx.apply(&command.GetStats{})
}
