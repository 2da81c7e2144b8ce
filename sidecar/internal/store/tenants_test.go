package store

import (
	"fmt"
	"testing"
)

// TestATenantLearnsNothingOfOthers: versions, fences and refusals do not depend on what another
// tenant does with the same names, in the same shards, at the same time.
func TestATenantLearnsNothingOfOthers(t *testing.T) {
	told := func(busy bool) (told []string) {
		d := newDesk(t)
		key := inOneShard()[0]
		note := func(what string, c Command) Result {
			c.Key = key
			r := d.do(c)
			told = append(told, fmt.Sprintf("%s: %+v", what, r))
			return r
		}
		others := func() {
			if !busy {
				return
			}
			d.in.Tenant = "other"
			defer func() { d.in.Tenant = "default" }()
			for _, name := range inOneShard()[:100] {
				for _, c := range []Command{
					{Op: OpSet, Value: []byte("v")},
					{Op: OpDel},
					{Op: OpSessionOpen, Token: []byte("t"), Lease: 1000},
					// there was no record: it is forgotten
					{Op: OpSessionRelease, Token: []byte("t")},
					{Op: OpSet, Value: []byte("v"), TTL: 1},
				} {
					c.Key = name
					d.do(c)
				}
			}
			d.do(Command{Op: OpFlush})
		}
		others()
		note("version of a missing key", Command{Op: OpVersion})
		fence := note("fence of a reader", Command{Op: OpSessionOpen}).Fence
		d.now++
		others()
		note("write of a forgotten session", Command{Op: OpSessionCommit, Token: []byte("t"), Fence: fence, TTL: 1000})
		note("set", Command{Op: OpSet, Value: []byte("v")})
		note("version", Command{Op: OpVersion})
		note("removal", Command{Op: OpDel})
		others()
		note("version of a removed key", Command{Op: OpVersion})
		note("statistics", Command{Op: OpStats})
		note("a random key", Command{Op: OpRandomKey, Cursor: 99})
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
	for i := range Shards {
		sh := &d.s.tenant("other").shards[i]
		sh.mu.Lock()
		defer sh.mu.Unlock()
	}
	d.set("k", "v", 0)
	d.open("id", "t", 1000)
	d.do(Command{Op: OpFlush})
	d.do(Command{Op: OpStats})
}
