package app

import (
	"context"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// statusTimeout is how long the php-fpm pool may take to answer a status request.
const statusTimeout = time.Second

// status returns the status that a tenant may see.
func (a *App) status(name string) (wire.Pairs, error) {
	t := a.tenants.MustGet(name)
	counts, err := a.count(context.Background(), name, int(t.Connections.Used()), int(t.Waiters.Used()))
	if err != nil {
		return nil, err
	}
	status := append(a.identity(), counts...)
	if name == config.DefaultTenant {
		status = append(status, a.clusterIfAny()...)
	}
	return status, nil
}

// poolOf returns the function that reports the status of a tenant's php-fpm pool, or nil. Only the
// tenant "default" has a pool.
func (a *App) poolOf(name string) func(context.Context) wire.Pairs {
	if a.pool == nil || name != config.DefaultTenant {
		return nil
	}
	return a.poolIfAny
}

// statusOfAll returns the status for operators. If there are several tenants, it includes the
// counts of each.
func (a *App) statusOfAll(ctx context.Context) (wire.Pairs, error) {
	counts, err := a.count(ctx, "", a.connections(), a.locker.Waiting())
	if err != nil {
		return nil, err
	}
	status := append(a.identity(), counts...)
	status = append(append(status, a.poolIfAny(ctx)...), a.clusterIfAny()...)
	all := a.tenants.All()
	if len(all) < 2 {
		return status, nil
	}
	rows := make([]wire.Pairs, 0, len(all))
	for _, t := range all {
		counts, err := a.count(ctx, t.Name, int(t.Connections.Used()), int(t.Waiters.Used()))
		if err != nil {
			return nil, err
		}
		rows = append(rows, append(wire.Pairs{{Key: "tenant", Value: t.Name}}, counts...))
	}
	return append(status, wire.Pair{Key: "tenants", Value: rows}), nil
}

func (a *App) identity() wire.Pairs {
	identity := wire.Pairs{
		{Key: "version", Value: a.version},
		{Key: "uptime_ms", Value: time.Since(a.started).Milliseconds()},
	}
	if a.hosts != nil {
		identity = append(identity, wire.Pair{Key: "scope", Value: "local replicas"})
	}
	return identity
}

func (a *App) clusterIfAny() wire.Pairs {
	if a.hosts == nil {
		return nil
	}
	return wire.Pairs{{Key: "cluster", Value: a.hosts.summary()}}
}

// count returns the counts of a tenant's entries on this host, copies included. The empty name
// means all tenants.
func (a *App) count(ctx context.Context, tenant string, connections, waiters int) (wire.Pairs, error) {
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

// poolIfAny returns the status of the php-fpm pool. If the pool does not answer, it has the error.
func (a *App) poolIfAny(ctx context.Context) wire.Pairs {
	p := a.workers(ctx)
	if p == nil {
		return nil
	}
	status := wire.Pairs{{Key: "name", Value: p.Name}, {Key: "busy", Value: p.Busy}, {Key: "idle", Value: p.Total - p.Busy}, {Key: "queue", Value: p.Queue}}
	if p.Error != "" {
		status = wire.Pairs{{Key: "error", Value: p.Error}}
	}
	return wire.Pairs{{Key: "pool", Value: status}}
}

// workers returns the state of the php-fpm pool, or nil if the daemon knows none.
func (a *App) workers(ctx context.Context) *admin.Pool {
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
