package php

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/cachecheck"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// COATCHECK_TEST_LONG=1 repeats the faults.
func TestNearCache_IsLinearizable(t *testing.T) {
	t.Parallel()
	rounds := 1
	if check.IsExhaustive() {
		rounds = 20
	}
	s := startSite(t, siteConfig{workers: cachecheck.Workers, daemon: "data = 'DIR/data'\n"})
	writeInterval, ttl := 100*time.Millisecond, 80*time.Millisecond
	if s.Differs("Near cache") {
		writeInterval, ttl = 5*time.Second, 1800*time.Millisecond
	}
	w := cachecheck.Start(t, cachecheck.Config{
		Pools: []*harness.Pool{s.pool}, Keys: []string{"a", "b", "c", "d"},
		WriteInterval: writeInterval, TTL: ttl,
	})
	faults := []func(){
		func() {
			// With or without a near cache, a standalone daemon lets others read a write before it is
			// journaled and acknowledged, so a crash at that moment would undo a value that was read.
			w.BetweenWrites(s.Kill)
			s.Start()
		},
		func() {
			s.Pause(t)
			<-time.After(ttl + 200*time.Millisecond) // the duration of the fault exceeds the TTL
			s.Resume()
		},
		s.Restart,
		func() { w.Flush(s.pool) },
		func() { w.AwaitExpiry(s.pool) },
	}
	for range rounds {
		for _, inject := range faults {
			w.AwaitHits(s.pool)
			inject()
			w.WriteAll(s.pool)
		}
	}
	w.AwaitHits(s.pool)
	w.Verify(100 * rounds)
}
