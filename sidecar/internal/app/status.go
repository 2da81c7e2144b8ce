package app

import (
	"context"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// statusTimeout bounds a status request to php-fpm or to other nodes.
const statusTimeout = time.Second

// tenantStatus returns the status fields visible to a tenant.
func (a *App) tenantStatus(name string) wire.Pairs {
	t := a.tenants.MustGet(name)
	counts, _ := a.usageFields(context.Background(), name, int(t.Connections.Used()), int(t.Waiters.Used()))
	status := append(a.identityFields(), counts...)
	if name == config.DefaultTenant {
		status = append(status, a.clusterFields()...)
	}
	return status
}

// poolStatusFunc returns the callback for a tenant's php-fpm pool status, or nil. Only the default
// tenant has a pool.
func (a *App) poolStatusFunc(name string) func(context.Context) wire.Pairs {
	if a.pool == nil || name != config.DefaultTenant {
		return nil
	}
	return a.poolFields
}

// adminStatus returns the daemon-wide status, with a breakdown if there are multiple tenants.
func (a *App) adminStatus(ctx context.Context) wire.Pairs {
	counts, ok := a.usageFields(ctx, "", a.connections(), a.locker.Waiting())
	status := append(a.identityFields(), counts...)
	status = append(status, a.poolFields(ctx)...)
	status = append(status, a.clusterFields()...)
	all := a.tenants.All()
	if len(all) < 2 || !ok {
		return status
	}
	rows := make([]wire.Pairs, 0, len(all))
	for _, t := range all {
		counts, _ := a.usageFields(ctx, t.Name, int(t.Connections.Used()), int(t.Waiters.Used()))
		rows = append(rows, append(wire.Pairs{{Key: "tenant", Value: t.Name}}, counts...))
	}
	return append(status, wire.Pair{Key: "tenants", Value: rows})
}

func (a *App) identityFields() wire.Pairs {
	identity := wire.Pairs{
		{Key: "version", Value: a.version},
		{Key: "uptime_ms", Value: time.Since(a.started).Milliseconds()},
	}
	if a.node != nil {
		identity = append(identity, wire.Pair{Key: "scope", Value: a.statusScope()})
	}
	return identity
}

func (a *App) clusterFields() wire.Pairs {
	if a.node == nil {
		return nil
	}
	return wire.Pairs{{Key: "cluster", Value: a.node.summary()}}
}

// statusScope says what the counts of status reports cover. It is empty in standalone mode.
func (a *App) statusScope() string {
	switch {
	case a.cfg.Cluster.IsAgent():
		return "cluster"
	case a.cfg.Cluster.IsServer():
		return "local replicas"
	}
	return ""
}

// inspect executes a read for a status report. A server reads its own replicas, which needs no
// quorum. An agent stores nothing, so it queries the leaders.
func (a *App) inspect(ctx context.Context, c command.Command) (command.Result, error) {
	if !a.cfg.Cluster.IsAgent() {
		return a.local.Do(ctx, c)
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return a.executor.Do(ctx, c)
}

// fetchUsage returns a tenant's statistics for a status report. An empty name selects all tenants.
func (a *App) fetchUsage(ctx context.Context, tenant string) (command.Stats, error) {
	stats := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	if _, err := a.inspect(ctx, stats); err != nil {
		return command.Stats{}, err
	}
	usage := stats.Response
	if !a.cfg.Cluster.IsAgent() || usage.Limit == 0 {
		return usage, nil
	}
	status, err := a.node.fetchStatus(ctx)
	if err != nil {
		return command.Stats{}, err
	}
	usage.Limit = clusterCapacity(usage.Limit, status.Status)
	return usage, nil
}

// clusterCapacity returns how many bytes fit in a cluster whose servers each have the given limit,
// if every key counts once.
func clusterCapacity(serverLimit int64, status replica.Status) int64 {
	members := 0
	for _, server := range status.Servers {
		if server.State == replica.ServerMember {
			members++
		}
	}
	replicas := max(1, status.Replicas)
	// With fewer members than replicas, each one stores everything.
	return serverLimit * int64(max(members, replicas)) / int64(replicas)
}

// usageFields returns a tenant's usage. An empty name selects all tenants. On failure it returns the
// field error in place of the counts, because the rest of the status helps to diagnose an outage.
func (a *App) usageFields(ctx context.Context, tenant string, connections, waiters int) (fields wire.Pairs, ok bool) {
	usage, err := a.fetchUsage(ctx, tenant)
	if err != nil {
		return wire.Pairs{
			{Key: "connections", Value: connections},
			{Key: "waiters", Value: waiters},
			a.nearCacheField(tenant),
			{Key: "error", Value: err.Error()},
		}, false
	}
	return wire.Pairs{
		{Key: "connections", Value: connections},
		{Key: "sessions", Value: usage.Sessions},
		{Key: "locks", Value: usage.Locks},
		{Key: "waiters", Value: waiters},
		{Key: "values", Value: usage.Values},
		{Key: "memory", Value: usage.Bytes},
		{Key: "memory_limit", Value: usage.Limit},
		{Key: "protected_bytes", Value: usage.ProtectedBytes()},
		{Key: "evicted", Value: usage.Evicted},
		{Key: "evicted_sessions", Value: usage.EvictedSessions},
		a.nearCacheField(tenant),
	}, true
}

// poolFields returns the php-fpm pool's status, or the error from querying it.
func (a *App) poolFields(ctx context.Context) wire.Pairs {
	p := a.fetchPoolStatus(ctx)
	if p == nil {
		return nil
	}
	status := wire.Pairs{{Key: "name", Value: p.Name}, {Key: "busy", Value: p.Busy}, {Key: "idle", Value: p.Total - p.Busy}, {Key: "queue", Value: p.Queue}}
	if p.Error != "" {
		status = wire.Pairs{{Key: "error", Value: p.Error}}
	}
	return wire.Pairs{{Key: "pool", Value: status}}
}

// fetchPoolStatus queries the php-fpm pool. It returns nil if none is configured.
func (a *App) fetchPoolStatus(ctx context.Context) *admin.Pool {
	if a.pool == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	s, err := a.pool.Status(ctx)
	if err != nil {
		return &admin.Pool{Error: err.Error()}
	}
	return &admin.Pool{Name: s.Pool, Busy: s.Busy, Total: s.Workers, Queue: s.Queue}
}
