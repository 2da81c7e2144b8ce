package reporting

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMemoryDetails_NamesLargeBucketsWithoutListingAll(t *testing.T) {
	const smallBuckets, largeBuckets = 2000, 9
	source := &keyspaceCounter{Executor: journal.NewLocal(store.New(store.Limits{Compression: command.NoCompression}), func() int64 { return 1 }, nil)}
	r := New(Daemon{Settings: config.Default(), Local: source})
	for i := range smallBuckets + largeBuckets {
		bucket, size := fmt.Sprint("product_", i), 1
		if i >= smallBuckets {
			bucket, size = fmt.Sprint("large_", i), 2<<20 // over a tenth of the total
		}
		header := command.ForKey(command.Keyspace{Tenant: "shop", Bucket: bucket}, []byte(bucket))
		_, err := source.Do(t.Context(), &command.Set{Header: header, Value: make([]byte, size)})
		check.Must(t, err)
	}
	stats, err := r.fetchStats(t.Context(), "shop")
	check.Must(t, err)
	details, err := r.fetchMemoryDetails(t.Context(), "shop", stats)
	check.Must(t, err)

	var total status.Category
	named := 0
	for _, category := range details.Categories {
		total.Entries += category.Entries
		total.Bytes += category.Bytes
		named += strings.Count(category.Name, "large_")
	}
	if named != largeBuckets || total.Entries != stats.Values || total.Bytes != stats.Bytes {
		t.Errorf("categories = %v, want %d large buckets, and %d values in %d bytes", details.Categories, largeBuckets, stats.Values, stats.Bytes)
	}
	if source.listed > 100 {
		t.Errorf("%d buckets were fetched for %d categories", source.listed, len(details.Categories))
	}
}

// keyspaceCounter counts the keyspaces that an executor lists.
type keyspaceCounter struct {
	command.Executor
	listed int
}

func (k *keyspaceCounter) Do(ctx context.Context, c command.Command) (command.Result, error) {
	result, err := k.Executor.Do(ctx, c)
	if list, isList := c.(*command.ListKeyspaces); isList {
		k.listed += len(list.Response.Keyspaces)
	}
	return result, err
}

func TestClusterCapacity_CountsEachKeyOnce(t *testing.T) {
	for members, want := range map[int]int64{1: 30, 3: 30, 5: 50} {
		servers := slices.Repeat([]replica.ServerStatus{{State: replica.ServerMember}}, members)
		notMember := replica.ServerStatus{}
		status := replica.Status{Replicas: 3, Servers: append(servers, notMember)}
		if got := clusterCapacity(30, status); got != want {
			t.Errorf("capacity of %d members = %d, want %d", members, got, want)
		}
	}
}

func TestHistory_ComputesRatesAndAverages(t *testing.T) {
	var h history
	now := time.Now()
	h.add(now, 5, totals{requests: 1000})
	if len(h.samples()) != 0 {
		t.Error("the first add recorded a sample, want only a baseline")
	}
	for i := range status.HistorySize + 10 {
		now = now.Add(status.HistoryInterval)
		h.add(now, i, totals{requests: 1000 + int64(i+1)*150, waits: locks.DurationTotals{Seconds: float64(i+1) * .5, Count: uint64(i+1) * 2}})
	}
	all := h.samples()
	last := all[len(all)-1]
	if len(all) != status.HistorySize || last != (status.Sample{Sessions: status.HistorySize + 9, Requests: 10, WaitedMS: 250}) {
		t.Errorf("got %d samples ending with %+v", len(all), last)
	}
}
