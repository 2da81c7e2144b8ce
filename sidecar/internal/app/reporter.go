package app

import (
	"context"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/fastcgi"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// statusTimeout bounds a status request to php-fpm or to other nodes.
const statusTimeout = time.Second

// reporter builds status reports.
type reporter struct {
	*environment
	backend *backend

	// source executes the reads of a report. A server reads its own replicas, which needs no quorum.
	// An agent stores nothing, so it queries the leaders.
	source      command.Executor
	pool        *fastcgi.Pool          // nil without an fpm address
	connections func() int             // of all tenant sockets
	clients     func() []status.Client // of all tenant sockets
	redis       *redis.Metrics         // nil without a Redis endpoint
	history     history
}

// newReporter requires that b has been created.
func newReporter(b *backend, connections func() int, clients func() []status.Client) *reporter {
	r := &reporter{environment: b.environment, backend: b, source: b.local, connections: connections, clients: clients}
	if b.cfg.Cluster.IsAgent() {
		r.source = b.executor
	}
	if len(b.cfg.RedisEndpoints()) > 0 {
		r.redis = redis.NewMetrics(b.registry)
	}
	if !b.cfg.FPM.IsZero() {
		r.pool = &fastcgi.Pool{Address: b.cfg.FPM.String(), StatusAddress: b.cfg.FPMStatus.String()}
	}
	return r
}

// report implements native.Config.Status and admin.Config.Status.
func (r *reporter) report(ctx context.Context, q status.Query) status.Report {
	report := status.Report{Version: r.version, UptimeMS: time.Since(r.started).Milliseconds(), Scope: r.scope()}
	report.IsStarting = !r.serving.Load()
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
	if r.backend.node != nil && (seesHost(q.Tenant) || q.Members) {
		report.Cluster = r.backend.node.describe(ctx, q)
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

func (r *reporter) fetchContention(ctx context.Context, q status.Query) *status.Contention {
	collect := r.backend.locker.Contention().Sample
	if node := r.backend.node; node != nil {
		collect = func(q contention.Query) contention.Sample { return node.CollectContention(ctx, q) }
	}
	return contention.BuildReport(contention.Query{Tenant: q.Tenant, User: q.SessionUser}, collect)
}

// seesHost reports whether a tenant's reports include the php-fpm pool and the cluster node.
func seesHost(tenant string) bool { return tenant == "" || tenant == config.DefaultTenant }

// mayBlock reports whether a tenant's basic report queries php-fpm. An agent's reads do not count:
// like any other command, they must take turns on their connection.
func (r *reporter) mayBlock(tenant string) bool { return r.pool != nil && seesHost(tenant) }

func (r *reporter) scope() string {
	switch {
	case r.cfg.Cluster.IsAgent():
		return status.ScopeCluster
	case r.cfg.Cluster.IsServer():
		return status.ScopeLocalReplicas
	}
	return ""
}

// localUsage returns a tenant's usage without its contents. An empty name selects all tenants.
func (r *reporter) localUsage(name string) status.Usage {
	cache := r.backend.nearCache.Stats(name)
	usage := status.Usage{NearCache: status.NearCache{
		Size:          cache.Bytes,
		Hits:          cache.Hits(),
		Misses:        cache.Misses,
		HitPercent:    cache.HitPercent(),
		Invalidations: int(cache.Invalidations),
	}}
	if name == "" {
		usage.Connections = r.connections()
		usage.Waiters = r.backend.locker.Waiting()
		return usage
	}
	t := r.backend.tenants.MustGet(name)
	usage.Connections = int(t.Connections.Used())
	usage.Waiters = int(t.Waiters.Used())
	return usage
}

// addContents adds everything that is read from the store. It stops at the first error, so that an
// outage costs only one timeout.
func (r *reporter) addContents(ctx context.Context, q status.Query, report *status.Report) (err error) {
	report.Contents, err = r.fetchContents(ctx, q.Tenant, q.Details)
	if err != nil || q.Tenant != "" {
		return err
	}
	for _, t := range r.backend.tenants.All() {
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
func (r *reporter) fetchContents(ctx context.Context, tenant string, withDetails bool) (*status.Contents, error) {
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
func (r *reporter) read(ctx context.Context, c command.Command) (command.Result, error) {
	if r.cfg.Cluster.IsAgent() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}
	return r.source.Do(ctx, c)
}

// fetchStats returns a tenant's statistics. An empty name selects all tenants.
func (r *reporter) fetchStats(ctx context.Context, tenant string) (command.Stats, error) {
	cmd := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	if _, err := r.read(ctx, cmd); err != nil {
		return command.Stats{}, err
	}
	stats := cmd.Response
	if !r.cfg.Cluster.IsAgent() || stats.Limit == 0 {
		return stats, nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	view, err := r.backend.node.Status(ctx)
	if err != nil {
		return command.Stats{}, err
	}
	stats.Limit = clusterCapacity(stats.Limit, view.Status)
	return stats, nil
}

// fetchCapacity queries the leaders even on a server, because only they count their evictions.
func (r *reporter) fetchCapacity(ctx context.Context, tenant string) *status.Capacity {
	cmd := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	if _, err := r.backend.executor.Do(ctx, cmd); err != nil {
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
	if node := r.backend.node; node != nil {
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

func (r *reporter) fetchPool(ctx context.Context) *status.Pool {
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
