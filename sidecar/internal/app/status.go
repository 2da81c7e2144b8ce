package app

import (
	"context"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// statusTimeout bounds a php-fpm status request.
const statusTimeout = time.Second

// tenantStatus returns the status fields visible to a tenant.
func (a *App) tenantStatus(name string) (wire.Pairs, error) {
	t := a.tenants.MustGet(name)
	counts, err := a.usageFields(context.Background(), name, int(t.Connections.Used()), int(t.Waiters.Used()))
	if err != nil {
		return nil, err
	}
	status := append(a.identityFields(), counts...)
	if name == config.DefaultTenant {
		status = append(status, a.clusterFields()...)
	}
	return status, nil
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
func (a *App) adminStatus(ctx context.Context) (wire.Pairs, error) {
	counts, err := a.usageFields(ctx, "", a.connections(), a.locker.Waiting())
	if err != nil {
		return nil, err
	}
	status := append(a.identityFields(), counts...)
	status = append(status, a.poolFields(ctx)...)
	status = append(status, a.clusterFields()...)
	all := a.tenants.All()
	if len(all) < 2 {
		return status, nil
	}
	rows := make([]wire.Pairs, 0, len(all))
	for _, t := range all {
		counts, err := a.usageFields(ctx, t.Name, int(t.Connections.Used()), int(t.Waiters.Used()))
		if err != nil {
			return nil, err
		}
		rows = append(rows, append(wire.Pairs{{Key: "tenant", Value: t.Name}}, counts...))
	}
	return append(status, wire.Pair{Key: "tenants", Value: rows}), nil
}

func (a *App) identityFields() wire.Pairs {
	identity := wire.Pairs{
		{Key: "version", Value: a.version},
		{Key: "uptime_ms", Value: time.Since(a.started).Milliseconds()},
	}
	if a.node != nil {
		identity = append(identity, wire.Pair{Key: "scope", Value: "local replicas"})
	}
	return identity
}

func (a *App) clusterFields() wire.Pairs {
	if a.node == nil {
		return nil
	}
	return wire.Pairs{{Key: "cluster", Value: a.node.summary()}}
}

// usageFields returns a tenant's usage across this node's replicas. An empty name selects all
// tenants.
func (a *App) usageFields(ctx context.Context, tenant string, connections, waiters int) (wire.Pairs, error) {
	stats := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	_, err := a.local.Do(ctx, stats)
	return wire.Pairs{
		{Key: "connections", Value: connections},
		{Key: "sessions", Value: stats.Response.Sessions},
		{Key: "locks", Value: stats.Response.Locks},
		{Key: "waiters", Value: waiters},
		{Key: "values", Value: stats.Response.Values},
		{Key: "memory", Value: stats.Response.Bytes},
		{Key: "memory_limit", Value: stats.Response.Limit},
		{Key: "evicted", Value: stats.Response.Evicted},
	}, err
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
