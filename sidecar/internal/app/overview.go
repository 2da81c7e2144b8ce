package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// overview gathers the data for the status page. Counts and locks cover all replicas on this node.
func (a *App) overview(ctx context.Context) (admin.Overview, error) {
	stats := &command.GetStats{}
	if _, err := a.local.Do(ctx, stats); err != nil {
		return admin.Overview{}, err
	}
	host, _ := os.Hostname() // only used for display, so empty is acceptable
	o := admin.Overview{
		Host: host, Version: a.version, UptimeMS: time.Since(a.started).Milliseconds(),
		Sessions: stats.Response.Sessions, LocksHeld: stats.Response.Locks, Waiting: a.locker.Waiting(),
		Memory: stats.Response.Bytes, MemoryLimit: stats.Response.Limit,
		Problems: []string{}, Locks: []admin.Lock{}, Members: a.memberRows(ctx), History: a.history.samples(), Pool: a.fetchPoolStatus(ctx),
	}
	if err := a.addLocks(ctx, &o); err != nil {
		return o, err
	}
	for _, t := range a.tenants.All() {
		row, err := a.tenantMemory(ctx, t)
		if err != nil {
			return o, err
		}
		o.Tenants = append(o.Tenants, row)
	}
	a.addProblems(&o)
	return o, nil
}

// overviewJSON returns the overview as JSON, for `coatcheck top`.
func (a *App) overviewJSON(ctx context.Context) ([]byte, error) {
	o, err := a.overview(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(&o)
}

// addLocks adds the most contended and the longest-held locks.
func (a *App) addLocks(ctx context.Context, o *admin.Overview) error {
	add := func(cmd command.Returning[command.LocksResponse], include func(l *command.LockInfo, waiting int) bool) error {
		r, err := a.local.Do(ctx, cmd)
		for _, l := range cmd.TypedResponse().Locks {
			if waiters, n := a.locker.Queue(&l, admin.MaxWaiters); include(&l, n) {
				o.AddLock(l, waiters, n, r.Now)
			}
		}
		return err
	}
	for _, c := range a.locker.Contended(admin.MaxLocks) {
		err := add(c.Lookup(), func(l *command.LockInfo, n int) bool { return n > 0 && l.Keyspace == c.Keyspace })
		if err != nil {
			return err
		}
	}
	err := add(&command.ListOldestLocks{Limit: admin.MaxLocks}, func(_ *command.LockInfo, n int) bool { return n == 0 })
	o.SortLocks()
	return err
}

// maxBuckets is the number of buckets listed per tenant. The rest are aggregated.
const maxBuckets = 8

// tenantMemory returns a tenant's memory usage, largest buckets first.
func (a *App) tenantMemory(ctx context.Context, t *tenant.Tenant) (admin.Tenant, error) {
	keyspace := command.Keyspace{Tenant: t.Name}
	stats := &command.GetStats{Header: command.Header{Keyspace: keyspace}}
	if _, err := a.local.Do(ctx, stats); err != nil {
		return admin.Tenant{}, err
	}
	buckets := &command.ListKeyspaces{Header: command.Header{Keyspace: keyspace}, Limit: 1 << 20}
	if _, err := a.local.Do(ctx, buckets); err != nil {
		return admin.Tenant{}, err
	}
	s := stats.Response
	row := admin.Tenant{Name: t.Name, Memory: s.Bytes, Limit: s.Limit, Usage: []admin.Usage{
		{Name: "Sessions and locks", Entries: s.Sessions + s.Locks, Bytes: s.Bytes - s.ValueBytes},
	}}
	slices.SortFunc(buckets.Response.Keyspaces, func(a, b command.KeyspaceInfo) int { return cmp.Compare(b.Bytes, a.Bytes) })
	others := admin.Usage{Name: "Other buckets"}
	for i, b := range buckets.Response.Keyspaces {
		switch {
		case i >= maxBuckets:
			others.Entries += b.Values
			others.Bytes += b.Bytes
		case b.Keyspace.Bucket == "":
			row.Usage = append(row.Usage, admin.Usage{Name: "Values", Entries: b.Values, Bytes: b.Bytes})
		default:
			row.Usage = append(row.Usage, admin.Usage{Name: "Bucket " + b.Keyspace.Bucket, Entries: b.Values, Bytes: b.Bytes})
		}
	}
	if others.Entries > 0 {
		row.Usage = append(row.Usage, others)
	}
	return row, nil
}

// memberRows returns the servers of the cluster. It is empty in standalone mode, and on an agent that
// reaches no server, which addProblems reports.
func (a *App) memberRows(ctx context.Context) []admin.Member {
	rows := []admin.Member{}
	if a.node == nil {
		return rows
	}
	status, err := a.node.Status(ctx)
	if err != nil {
		return rows
	}
	for _, s := range status.Servers {
		rows = append(rows, admin.Member{
			Name: s.Name, Address: status.Addresses[s.Name], Self: a.node.isSelf(s.Name), Alive: s.Alive,
			LeaderGroups: s.Leaders, LaggingGroups: s.Lagging,
		})
	}
	return rows
}

// addProblems describes the conditions that need an operator's attention.
func (a *App) addProblems(o *admin.Overview) {
	add := func(format string, args ...any) { o.Problems = append(o.Problems, fmt.Sprintf(format, args...)) }
	if err := a.ready(); err != nil {
		add("This daemon is not ready: %v.", err)
	}
	for _, t := range o.Tenants {
		if err := a.checkSessionCapacity(t.Name); err != nil && !errors.Is(err, errMemoryFull) {
			add("Tenant %s: %v.", t.Name, err)
		}
	}
	if o.Pool != nil && o.Pool.Queue > 0 {
		add("%s requests are queued for a php-fpm worker, and %s are waiting for a lock.", admin.FormatCount(o.Pool.Queue), admin.FormatCount(o.Waiting))
	}
	for _, m := range o.Members {
		if !m.Alive {
			add("Server %s is down.", m.Name)
		}
	}
}
