package store

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func TestASweepDropsWhatIsOverAndNothingElse(t *testing.T) {
	d := newDesk(t)
	for i := range 2000 {
		d.set(fmt.Sprint(i), "v", int64(i)+1)
	}
	for range 20 {
		d.now += 100
		for left := 100; left > 0; { // at most three of each shard at a time
			before := left
			for shard := range command.Shards {
				n := int(commandtest.Run(d.do, &command.Sweep{Shard: shard, Limit: 3}).Response.Count)
				if left -= n; n > 3 {
					t.Fatalf("a sweep of at most 3 dropped %d", n)
				}
			}
			if left == before || left < 0 {
				t.Fatalf("after %d ms, %d of 100 expired values are left", d.now-start, left)
			}
		}
		if n, want := commandtest.Run(d.do, &command.GetStats{}).Response.Values, 2000-int(d.now-start); n != want {
			t.Fatalf("after %d ms %d values are left, want %d", d.now-start, n, want)
		}
	}
	d.empty()
}
