package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// TestATenantLearnsNothingOfOthers: versions, fences and refusals do not depend on what another
// tenant does with the same names, in the same shards, at the same time.
func TestATenantLearnsNothingOfOthers(t *testing.T) {
	told := func(busy bool) (told []string) {
		d := newDesk(t)
		key := inOneShard()[0]
		note := func(what string, c command.Command) {
			c.Head().Key = key
			told = append(told, fmt.Sprintf("%s: %x", what, applyEncoded(d.do, c)))
		}
		others := func() {
			if !busy {
				return
			}
			d.in.Tenant = "other"
			defer func() { d.in.Tenant = "default" }()
			for _, name := range inOneShard()[:100] {
				for _, c := range []command.Command{
					&command.Set{Value: []byte("v")},
					&command.Delete{},
					&command.SessionOpen{Claim: command.Claim{Token: []byte("t"), Lease: time.Second}},
					// there was no record: it is forgotten
					&command.SessionRelease{Token: []byte("t")},
					&command.Set{Expiry: command.Expiry{TTLMillis: 1}, Value: []byte("v")},
				} {
					c.Head().Key = name
					d.do(c)
				}
			}
			d.do(&command.Flush{})
		}
		others()
		note("version of a missing key", &command.GetVersion{})
		open := &command.SessionOpen{}
		note("fence of a reader", open)
		fence := open.Response.FencingToken
		d.now++
		others()
		note("write of a forgotten session", &command.SessionCommit{Guard: command.Guard{Token: []byte("t"), FencingToken: fence}, TTLMillis: 1000})
		note("set", &command.Set{Value: []byte("v")})
		note("version", &command.GetVersion{})
		note("removal", &command.Delete{})
		others()
		note("version of a removed key", &command.GetVersion{})
		note("statistics", &command.GetStats{})
		note("a random key", &command.RandomKey{Seed: 99})
		return told
	}
	quiet, busy := told(false), told(true)
	for i := range quiet {
		if quiet[i] != busy[i] {
			t.Errorf("beside another tenant\n%s\nalone\n%s", busy[i], quiet[i])
		}
	}
}

// TestNobodyWaitsForAnotherTenantsShard.
func TestNobodyWaitsForAnotherTenantsShard(t *testing.T) {
	d := newDesk(t)
	for i := range command.Shards {
		sh := &d.s.tenant("other").shards[i]
		sh.mu.Lock()
		defer sh.mu.Unlock()
	}
	d.set("k", "v", 0)
	d.open("id", "t", 1000)
	d.do(&command.Flush{})
	d.do(&command.GetStats{})
}
