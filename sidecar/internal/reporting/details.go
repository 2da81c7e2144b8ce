package reporting

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"

	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// addDetails fills in report.Details, other than the locks.
func (r *Reporter) addDetails(report *status.Report) {
	d := report.Details
	d.Host, _ = os.Hostname() // only used for display, so empty is acceptable
	d.NotReadyReason = errorText(r.daemon.Ready())
	d.History = r.history.samples()
	d.LastBackup = r.daemon.LastBackup()
	d.Clients = r.daemon.Clients()
	d.ValueUsers, d.RefusedUsers = r.daemon.Site.Clients()
	d.Sockets = []string{r.daemon.Settings.Socket}
	for _, t := range r.daemon.Settings.Tenants {
		if t.Socket != "" {
			d.Sockets = append(d.Sockets, t.Socket)
		}
	}
	if r.daemon.Redis != nil {
		d.UnsupportedRedis = r.daemon.Redis.Unsupported()
	}
	metrics, err := r.daemon.Metrics.Gather() // returns what it could gather even on failure
	if err != nil {
		r.daemon.Log.Debug("failed to gather some metrics", "error", err)
	}
	d.SessionOpens = sumSamples(metrics, "coatcheck_requests_total", wire.SessionOpen.String())
	if r.daemon.Journal != nil {
		d.Disk = r.describeDisk(sumSamples(metrics, "coatcheck_journal_bytes", "reserve"))
	}
}

// sumSamples adds up the samples of a counter or gauge that have a label with the given value.
func sumSamples(metrics []*dto.MetricFamily, name, labelValue string) (sum int64) {
	matches := func(label *dto.LabelPair) bool { return label.GetValue() == labelValue }
	for _, family := range metrics {
		if family.GetName() != name {
			continue
		}
		for _, metric := range family.GetMetric() {
			if slices.ContainsFunc(metric.GetLabel(), matches) {
				sum += int64(metric.GetCounter().GetValue() + metric.GetGauge().GetValue())
			}
		}
	}
	return sum
}

func (r *Reporter) describeDisk(reservedBytes int64) *status.Disk {
	disk := &status.Disk{
		Directory:   r.daemon.Settings.Data,
		FsyncMS:     r.daemon.Journal.FsyncLatency().Milliseconds(),
		SkipsSyncs:  r.daemon.Journal.HasSkippedSyncs(),
		SyncsWrites: r.daemon.SyncsWrites,
	}
	var volume unix.Statfs_t
	if err := unix.Statfs(r.daemon.Settings.Data, &volume); err != nil {
		disk.Error = err.Error()
		return disk
	}
	disk.FreeBytes = platform.VolumeOf(&volume).FreeBytes + reservedBytes
	disk.SnapshotBytes = r.daemon.Store.EstimateSnapshotSize(r.daemon.Settings.Journal.Values)
	disk.JournalBytes = max(disk.SnapshotBytes, int64(r.daemon.Settings.Journal.SnapshotAfter))
	return disk
}

// addLocks adds the waiters on all nodes, and the locks that matter most.
func (r *Reporter) addLocks(ctx context.Context, d *status.Details) (err error) {
	waiters := survey.MergeWaiters(r.daemon.Survey(ctx, survey.Query{Queues: status.MaxLocks}))
	d.AllWaiters = waiters.Total
	d.MissingNodes = waiters.Missing
	d.Locks, err = r.fetchLocks(ctx, waiters)
	for i := range d.Locks {
		d.Locks[i].ReleaseCommand = releaseCommand(r.daemon.Settings, d.Locks[i])
	}
	return err
}

// fetchLocks returns the most contended and the longest-held locks.
func (r *Reporter) fetchLocks(ctx context.Context, waiters survey.Waiters) ([]status.Lock, error) {
	contended := slices.SortedFunc(maps.Keys(waiters.Queues), func(a, b survey.LockRef) int {
		return cmp.Or(waiters.Queues[b].Length-waiters.Queues[a].Length, cmp.Compare(a.Name, b.Name))
	})
	contended = contended[:min(len(contended), status.MaxLocks)]
	listed := []status.Lock{}
	for _, ref := range contended {
		lookup := (&command.LockInfo{Keyspace: ref.Keyspace, Session: ref.Session, Name: ref.Name}).Lookup()
		result, err := r.read(ctx, lookup)
		if err != nil {
			return nil, err
		}
		for _, l := range lookup.Response.Locks {
			if survey.RefOf(&l) == ref {
				listed = append(listed, waiters.Describe(l, result.Now))
			}
		}
	}
	oldest := &command.ListOldestLocks{Limit: status.MaxLocks}
	result, err := r.read(ctx, oldest)
	if err != nil {
		return nil, err
	}
	for _, l := range oldest.Response.Locks {
		if !slices.Contains(contended, survey.RefOf(&l)) {
			listed = append(listed, waiters.Describe(l, result.Now))
		}
	}
	return status.RankLocks(listed), nil
}

func (r *Reporter) fetchMemoryDetails(ctx context.Context, tenant string, stats command.Stats) (*status.MemoryDetails, error) {
	details := &status.MemoryDetails{
		NearCacheBytes: stats.NearCacheBytes,
		IsTenantLimit:  stats.PerTenant,

		IsEvictingProtected: stats.IsEvictingProtected,
	}
	if tenant == "" {
		return details, nil
	}
	buckets := &command.ListKeyspaces{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}, Limit: candidateBuckets}
	if _, err := r.read(ctx, buckets); err != nil {
		return nil, err
	}
	details.Categories = categorizeMemory(stats, buckets.Response.Keyspaces)
	return details, nil
}

const (
	// maxBuckets is the number of buckets listed per tenant. The rest are aggregated.
	maxBuckets = 10
	// candidateBuckets bounds the list from which they are selected. It is long enough that a bucket with a
	// tenth of the values' memory is always named; see command.ListKeyspaces.
	candidateBuckets = 32
)

// categorizeMemory breaks down a tenant's memory usage, largest buckets first.
func categorizeMemory(s command.Stats, buckets []command.KeyspaceInfo) []status.Category {
	categories := []status.Category{
		{Name: "Sessions and locks", Entries: s.Sessions + s.Locks, Bytes: max(0, s.Bytes-s.ValueBytes-s.NearCacheBytes)},
	}
	if s.NearCacheBytes > 0 {
		categories = append(categories, status.Category{
			Name: "Near cache", Bytes: s.NearCacheBytes,
			Note: "Shared memory of a fixed size, in which PHP reads copies of values without a round trip",
		})
	}
	slices.SortFunc(buckets, command.CompareLargestFirst)
	others := status.Category{Name: "Other buckets", Entries: s.Values, Bytes: s.ValueBytes}
	for _, b := range buckets[:min(len(buckets), maxBuckets)] {
		name := "Bucket " + b.Keyspace.Bucket
		if b.Keyspace.Bucket == "" {
			name = "Values"
		}
		categories = append(categories, status.Category{Name: name, Entries: b.Values, Bytes: b.Bytes})
		// A bucket may have grown since the totals were read.
		others.Entries = max(0, others.Entries-b.Values)
		others.Bytes = max(0, others.Bytes-b.Bytes)
	}
	if len(buckets) > maxBuckets {
		categories = append(categories, others)
	}
	return categories
}
