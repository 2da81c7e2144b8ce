// Package reporting builds the status reports of a running daemon, and the history for its status page.
package reporting

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/fastcgi"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// statusTimeout bounds a status request to php-fpm or to other nodes.
const statusTimeout = time.Second

// Daemon has the parts of a daemon that a report describes. Those that may be nil say so.
type Daemon struct {
	Settings config.Config
	Version  string
	Started  time.Time
	Log      *slog.Logger
	Metrics  prometheus.Gatherer
	Site     *session.Site
	Tenants  *tenant.Set

	Store       *store.Store
	Journal     *journal.Journal // nil without a data directory, and on an agent
	SyncsWrites bool             // the journal syncs before every response
	Local       command.Executor // executes commands on Store
	Executor    command.Executor // the cluster's executor, or Local in standalone mode
	NearCache   *nearcache.Cache
	Locker      *locks.Locker
	LockMetrics *locks.Metrics
	Redis       *redis.Metrics // nil without a Redis endpoint

	// These two are nil in standalone mode.
	Node  *cluster.Node
	Peers *transport.Cluster

	IsServing   func() bool  // false until the start has completed
	Ready       func() error // returns nil if the daemon is ready
	Survey      func(context.Context, survey.Query) []survey.Response
	LastBackup  func() *status.Backup  // returns nil if none is known
	Connections func() int             // of all tenant sockets
	Clients     func() []status.Client // of all tenant sockets
}

// Reporter builds status reports. It is safe for concurrent use, except that calls of RecordSample must not overlap.
type Reporter struct {
	daemon Daemon

	// source executes the reads of a report. A server reads its own replicas, which needs no quorum.
	// An agent stores nothing, so it queries the leaders.
	source  command.Executor
	node    *clusterNode  // nil in standalone mode
	pool    *fastcgi.Pool // nil without an fpm address
	history history
}

// New returns a Reporter that describes d.
func New(d Daemon) *Reporter {
	r := &Reporter{daemon: d, source: d.Local}
	if d.Settings.Cluster.IsAgent() {
		r.source = d.Executor
	}
	if d.Node != nil {
		r.node = &clusterNode{Node: d.Node, cfg: d.Settings.Cluster, peers: d.Peers}
	}
	if !d.Settings.FPM.IsZero() {
		r.pool = &fastcgi.Pool{Address: d.Settings.FPM.String(), StatusAddress: d.Settings.FPMStatus.String()}
	}
	return r
}

// Report implements native.Config.Status and admin.Config.Status.
func (r *Reporter) Report(ctx context.Context, q status.Query) status.Report {
	report := status.Report{Version: r.daemon.Version, UptimeMS: time.Since(r.daemon.Started).Milliseconds(), Scope: r.scope()}
	report.IsStarting = !r.daemon.IsServing()
	report.Usage = r.localUsage(q.Tenant)
	if q.Details {
		report.Details = new(status.Details)
	}
	if err := r.addContents(ctx, q, &report); err != nil {
		report.Contents = nil
		report.Tenants = nil
		report.Error = err.Error()
	}
	if r.pool != nil && seesHost(q.Tenant) {
		report.Pool = r.fetchPool(ctx)
	}
	if r.node != nil && (seesHost(q.Tenant) || q.Members) {
		report.Cluster = r.node.describe(ctx, q)
	}
	if q.Contention {
		report.Contention = r.fetchContention(ctx, q)
	}
	if q.Capacity {
		report.Capacity = r.fetchCapacity(ctx, q.Tenant)
	}
	if q.Details {
		r.addDetails(&report)
	}
	return report
}

func (r *Reporter) fetchContention(ctx context.Context, q status.Query) *status.Contention {
	collect := r.daemon.Locker.Contention().Sample
	if node := r.node; node != nil {
		collect = func(q contention.Query) contention.Sample { return node.CollectContention(ctx, q) }
	}
	return contention.BuildReport(contention.Query{Tenant: q.Tenant, User: q.SessionUser}, collect)
}

// seesHost reports whether a tenant's reports include the php-fpm pool and the cluster node.
func seesHost(tenant string) bool { return tenant == "" || tenant == config.DefaultTenant }

// MayBlock reports whether a tenant's basic report queries php-fpm. An agent's reads do not count:
// like any other command, they must take turns on their connection.
func (r *Reporter) MayBlock(tenant string) bool { return r.pool != nil && seesHost(tenant) }

func (r *Reporter) scope() string {
	switch {
	case r.daemon.Settings.Cluster.IsAgent():
		return status.ScopeCluster
	case r.daemon.Settings.Cluster.IsServer():
		return status.ScopeLocalReplicas
	}
	return ""
}

// localUsage returns a tenant's usage without its contents. An empty name selects all tenants.
func (r *Reporter) localUsage(name string) status.Usage {
	cache := r.daemon.NearCache.Stats(name)
	usage := status.Usage{NearCache: status.NearCache{
		Size:          cache.Bytes,
		Hits:          cache.Hits(),
		Misses:        cache.Misses,
		HitPercent:    cache.HitPercent(),
		Invalidations: int(cache.Invalidations),
	}}
	if name == "" {
		usage.Connections = r.daemon.Connections()
		usage.Waiters = r.daemon.Locker.Waiting()
		return usage
	}
	t := r.daemon.Tenants.MustGet(name)
	usage.Connections = int(t.Connections.Used())
	usage.Waiters = int(t.Waiters.Used())
	return usage
}

// addContents adds everything that is read from the store. It stops at the first error, so that an
// outage costs only one timeout.
func (r *Reporter) addContents(ctx context.Context, q status.Query, report *status.Report) (err error) {
	report.Contents, err = r.fetchContents(ctx, q.Tenant, q.Details)
	if err != nil || q.Tenant != "" {
		return err
	}
	for _, t := range r.daemon.Tenants.All() {
		row := status.Tenant{Name: t.Name, Usage: r.localUsage(t.Name)}
		if row.Contents, err = r.fetchContents(ctx, t.Name, q.Details); err != nil {
			return err
		}
		report.Tenants = append(report.Tenants, row)
	}
	if q.Details {
		err = r.addLocks(ctx, report.Details)
	}
	return err
}

// fetchContents counts what a tenant stores. An empty name selects all tenants.
func (r *Reporter) fetchContents(ctx context.Context, tenant string, withDetails bool) (*status.Contents, error) {
	stats, err := r.fetchStats(ctx, tenant)
	if err != nil {
		return nil, err
	}
	contents := &status.Contents{
		Sessions:         stats.Sessions,
		Locks:            stats.Locks,
		Values:           stats.Values,
		Memory:           stats.Bytes,
		MemoryLimit:      stats.Limit,
		UnevictableBytes: stats.UnevictableBytes,
		LabeledBytes:     stats.LabeledBytes,
		Evicted:          stats.Evicted,
		EvictedSessions:  stats.EvictedSessions,
		EvictedLabeled:   stats.EvictedLabeled,
	}
	if withDetails {
		contents.MemoryDetails, err = r.fetchMemoryDetails(ctx, tenant, stats)
	}
	return contents, err
}

// read executes a read for a report.
func (r *Reporter) read(ctx context.Context, c command.Command) (command.Result, error) {
	if r.daemon.Settings.Cluster.IsAgent() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}
	return r.source.Do(ctx, c)
}

// fetchStats returns a tenant's statistics. An empty name selects all tenants.
func (r *Reporter) fetchStats(ctx context.Context, tenant string) (command.Stats, error) {
	cmd := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	if _, err := r.read(ctx, cmd); err != nil {
		return command.Stats{}, err
	}
	stats := cmd.Response
	if !r.daemon.Settings.Cluster.IsAgent() || stats.Limit == 0 {
		return stats, nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	view, err := r.node.Status(ctx)
	if err != nil {
		return command.Stats{}, err
	}
	stats.Limit = clusterCapacity(stats.Limit, view.Status)
	return stats, nil
}

// fetchCapacity queries the leaders even on a server, because only they count their evictions.
func (r *Reporter) fetchCapacity(ctx context.Context, tenant string) *status.Capacity {
	cmd := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	if _, err := r.daemon.Executor.Do(ctx, cmd); err != nil {
		return &status.Capacity{Error: err.Error()}
	}
	stats := cmd.Response
	capacity := &status.Capacity{
		Setting:          "memory.limit",
		SettingBytes:     stats.Limit,
		LimitBytes:       stats.Limit,
		ProtectedBytes:   stats.ProtectedBytes,
		LabeledBytes:     stats.LabeledBytes,
		ValueBytes:       stats.ValueBytes,
		UnevictableBytes: stats.UnevictableBytes,
		NearCacheBytes:   stats.NearCacheBytes,
		EvictedProtected: stats.EvictedProtected,
	}
	if stats.PerTenant {
		capacity.Setting = "tenants." + tenant + ".memory_limit"
	}
	if node := r.node; node != nil {
		view, err := node.Status(ctx)
		if err != nil {
			return &status.Capacity{Error: err.Error()}
		}
		capacity.LimitBytes = clusterCapacity(stats.Limit, view.Status)
	}
	return capacity
}

// clusterCapacity returns how many bytes fit in a cluster whose servers each have the given limit,
// if every key counts once.
func clusterCapacity(serverLimit int64, view replica.Status) int64 {
	members := 0
	for _, server := range view.Servers {
		if server.State == replica.ServerMember {
			members++
		}
	}
	replicas := max(1, view.Replicas)
	// With fewer members than replicas, each one stores everything.
	return serverLimit * int64(max(members, replicas)) / int64(replicas)
}

func (r *Reporter) fetchPool(ctx context.Context) *status.Pool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	s, err := r.pool.Status(ctx)
	if err != nil {
		return &status.Pool{Error: err.Error()}
	}
	return &status.Pool{Workers: &status.Workers{
		Name: s.Pool, Busy: s.Busy, Idle: s.Workers - s.Busy, Queue: s.Queue, IsExhausted: s.Busy == s.Workers && s.IsAtMaxChildren,
	}}
}
