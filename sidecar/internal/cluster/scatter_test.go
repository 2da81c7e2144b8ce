package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

func TestExecuteBatch_ReportsOutcomePerCommand(t *testing.T) {
	const healthy, down, crashing = 7 << 32, 8 << 32, 9 << 32
	leaders := []uint64{healthy, down, crashing}
	want := map[uint64]error{healthy: nil, down: command.ErrUnavailable, crashing: command.ErrOutcomeUnknown}
	synctest.Test(t, func(t *testing.T) {
		state := store.New(store.Limits{})
		var executed atomic.Int32
		var crashed atomic.Bool
		ex := newAgent(func(_ context.Context, to uint64, request []byte) ([]byte, error) {
			if to == crashing && !crashed.Swap(true) {
				return nil, transport.ErrNoResponse
			}
			if to != healthy {
				return nil, transport.ErrNotSent
			}
			executed.Add(1)
			c, err := command.DecodeRequest(request[1:])
			if err != nil {
				return nil, err
			}
			return encodeResponse(c, state.Apply(c), nil), nil
		})
		for group := range membership.Groups {
			ex.setLeader(group, leaders[group%len(leaders)], 2)
		}
		batch := &command.Batch{}
		for i := range 100 {
			batch.Commands = append(batch.Commands, &command.Incr{Header: command.Header{Key: fmt.Append(nil, i)}, Delta: 5})
		}
		if _, err := ex.Do(t.Context(), batch); !errors.Is(err, command.ErrOutcomeUnknown) {
			t.Errorf("error = %v, want ErrOutcomeUnknown", err)
		}
		if n := executed.Load(); n != 1 {
			t.Errorf("the healthy leader received %d requests, want 1", n)
		}
		if n := len(batch.Response.Errors); n != len(batch.Commands) {
			t.Fatalf("got %d errors, want one per command", n)
		}
		for i, c := range batch.Commands {
			leader := leaders[membership.GroupOfKey(c.Head().Key)%len(leaders)]
			err := batch.Response.Errors[i]
			if !errors.Is(err, want[leader]) || errors.Is(err, command.ErrUnavailable) != (leader == down) {
				t.Errorf("command %d: error = %v, want %v", i, err, want[leader])
			}
			if err == nil && (!batch.Response.Results[i].Found || c.(*command.Incr).Response.Number != 5) {
				t.Errorf("command %d: result = %+v, response = %+v", i, batch.Response.Results[i], c)
			}
		}
	})
}

// A group would answer its second subrequest with the cached response to the first.
func TestSplitByLeader_AssignsEachGroupOnceWhileLeadersChange(t *testing.T) {
	ex := newAgent(nil)
	var stopped atomic.Bool
	var elections sync.WaitGroup
	defer elections.Wait()
	defer stopped.Store(true)
	elections.Go(func() {
		for term := uint64(2); !stopped.Load(); term++ {
			for group := range membership.Groups {
				ex.setLeader(group, (1+term%2)<<32, term)
			}
		}
	})
	for range 10_000 {
		missing := command.AllShards()
		var assigned uint64
		for _, sub := range ex.splitByLeader(&command.Flush{}, command.AllShards()) {
			missing.Remove(sub.shards)
			groups := groupsOf(sub.cmd)
			if assigned&groups != 0 {
				t.Fatalf("groups %x are in two subrequests", assigned&groups)
			}
			assigned |= groups
		}
		if missing != (command.ShardSet{}) {
			t.Fatalf("shards %x are in no subrequest", missing)
		}
	}
}

// A server receives several subrequests if it takes over groups during the command, and none if it
// leads no group.
func TestGather_CountsEachServerOnce(t *testing.T) {
	const first, second, deposed = 7 << 32, 8 << 32, 9 << 32
	leaders := []uint64{first, second, deposed}
	limits := map[uint64]int64{first: 30 << 20, second: 40 << 20}
	synctest.Test(t, func(t *testing.T) {
		var ex *Executor
		ex = newAgent(func(_ context.Context, to uint64, request []byte) ([]byte, error) {
			if to == deposed {
				for group := range membership.Groups {
					ex.setLeader(group, first, 3)
				}
				return nil, transport.ErrNotSent
			}
			c, err := command.DecodeRequest(request[1:])
			if err != nil {
				return nil, err
			}
			stats := command.ResponseOf[command.Stats](c)
			*stats = command.Stats{MemoryUsage: command.MemoryUsage{Limit: limits[to]}, Evicted: 10, EvictedSessions: 1}
			for range command.ShardsOf(c).All() {
				stats.Values++
			}
			return encodeResponse(c, command.Result{}, nil), nil
		})
		for group := range membership.Groups {
			ex.setLeader(group, leaders[group%len(leaders)], 2)
		}
		stats := &command.GetStats{}
		if _, err := ex.Do(t.Context(), stats); err != nil {
			t.Fatal(err)
		}
		want := command.Stats{
			MemoryUsage: command.MemoryUsage{Limit: limits[first]}, Values: command.Shards, Evicted: 20, EvictedSessions: 2,
		}
		if stats.Response != want {
			t.Errorf("got %+v, want %+v", stats.Response, want)
		}
	})
}
