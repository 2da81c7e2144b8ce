package store

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func TestSweep_RemovesOnlyExpiredEntriesUpToLimit(t *testing.T) {
	fx := newFixture(t)
	for i := range 2000 {
		fx.set(fmt.Sprint(i), "v", int64(i)+1)
	}
	for range 20 {
		fx.now += 100
		for left := 100; left > 0; {
			before := left
			for shard := range command.Shards {
				n := int(commandtest.Run(fx.apply, &command.Sweep{Shard: shard, Limit: 3}).Response.Count)
				left -= n
				if n > 3 {
					t.Fatalf("swept %d entries, want at most 3", n)
				}
			}
			if left == before || left < 0 {
				t.Fatalf("after %d ms, %d of 100 expired values are left", fx.now-startTime, left)
			}
		}
		n, want := commandtest.Run(fx.apply, &command.GetStats{}).Response.Values, 2000-int(fx.now-startTime)
		if n != want {
			t.Fatalf("after %d ms %d values are left, want %d", fx.now-startTime, n, want)
		}
	}
	fx.assertEmpty()
}
