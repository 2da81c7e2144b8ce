package cluster

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestSplitByLeader_CoversAllShardsWhileLeadersChange(t *testing.T) {
	var e Engine
	routes := []*route{{leader: 1}, {leader: 2}}
	for group := range e.routes {
		e.routes[group].Store(routes[0])
	}
	var stopped atomic.Bool
	var elections sync.WaitGroup
	defer elections.Wait()
	defer stopped.Store(true)
	elections.Go(func() {
		for i := 0; !stopped.Load(); i++ {
			e.routes[Groups-1].Store(routes[i%2])
		}
	})
	for range 10_000 {
		missing := command.AllShards()
		for _, sub := range e.splitByLeader(&command.Flush{}, command.AllShards()) {
			missing.Remove(sub.shards)
		}
		if missing != (command.ShardSet{}) {
			t.Fatalf("shards %x are in no subrequest", missing)
		}
	}
}
