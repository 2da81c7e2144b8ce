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

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// overview returns what the status page shows. Counts and locks are those of this host, copies of
// other hosts' data included.
func (a *App) overview(ctx context.Context) (admin.Overview, error) {
	all := &command.GetStats{}
	if _, err := a.local.Do(ctx, all); err != nil {
		return admin.Overview{}, err
	}
	host, _ := os.Hostname()
	o := admin.Overview{
		Host: host, Version: a.version, UptimeMS: time.Since(a.started).Milliseconds(),
		Sessions: all.Response.Sessions, LocksHeld: all.Response.Locks, Waiting: a.locker.Waiting(),
		Memory: all.Response.Bytes, MemoryLimit: all.Response.Limit,
		Problems: []string{}, Locks: []admin.Lock{}, Members: a.hostRows(), History: a.history.samples(), Pool: a.workers(ctx),
	}
	if err := a.addLocks(ctx, &o); err != nil {
		return o, err
	}
	for _, t := range a.tenants.All() {
		row, err := a.memoryOf(ctx, t)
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

// addLocks adds the locks for which most requests wait, and those that are held longest.
func (a *App) addLocks(ctx context.Context, o *admin.Overview) error {
	add := func(cmd command.Returning[command.LocksResponse], wanted func(l *command.LockInfo, waiting int) bool) error {
		r, err := a.local.Do(ctx, cmd)
		for _, l := range cmd.TypedResponse().Locks {
			if waiters, n := a.locker.Queue(&l, admin.MaxWaiters); wanted(&l, n) {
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

// maxBuckets is how many buckets of a tenant an overview names.
const maxBuckets = 8

// memoryOf returns the memory that a tenant uses, its largest buckets first.
func (a *App) memoryOf(ctx context.Context, t *tenant.Tenant) (admin.Tenant, error) {
	space := command.Keyspace{Tenant: t.Name}
	stats := &command.GetStats{Header: command.Header{Keyspace: space}}
	if _, err := a.local.Do(ctx, stats); err != nil {
		return admin.Tenant{}, err
	}
	buckets := &command.ListKeyspaces{Header: command.Header{Keyspace: space}, Limit: 1 << 20}
	if _, err := a.local.Do(ctx, buckets); err != nil {
		return admin.Tenant{}, err
	}
	s := stats.Response
	row := admin.Tenant{Name: t.Name, Memory: s.Bytes, Limit: s.Limit, Usage: []admin.Usage{
		{Name: "Sessions and locks", Entries: s.Sessions + s.Locks, Bytes: s.Bytes - s.ValueBytes},
	}}
	slices.SortFunc(buckets.Response.Keyspaces, func(a, b command.KeyspaceInfo) int { return cmp.Compare(b.Bytes, a.Bytes) })
	rest := admin.Usage{Name: "Other buckets"}
	for i, b := range buckets.Response.Keyspaces {
		switch {
		case i >= maxBuckets:
			rest.Entries += b.Values
			rest.Bytes += b.Bytes
		case b.Keyspace.Bucket == "":
			row.Usage = append(row.Usage, admin.Usage{Name: "Values", Entries: b.Values, Bytes: b.Bytes})
		default:
			row.Usage = append(row.Usage, admin.Usage{Name: "Bucket " + b.Keyspace.Bucket, Entries: b.Values, Bytes: b.Bytes})
		}
	}
	if rest.Entries > 0 {
		row.Usage = append(row.Usage, rest)
	}
	return row, nil
}

// hostRows returns the members of the cluster; none without a cluster.
func (a *App) hostRows() []admin.Member {
	rows := []admin.Member{}
	if a.hosts == nil {
		return rows
	}
	self := a.hosts.peers.Self().ID
	a.hosts.each(func(m transport.Host, x cluster.HostStatus) {
		rows = append(rows, admin.Member{Name: m.Name, Address: m.Addr, Self: m.ID == self, Alive: m.Alive, LeaderGroups: x.Leads, LaggingGroups: x.Behind})
	})
	return rows
}

// addProblems says in sentences what an operator should look at.
func (a *App) addProblems(o *admin.Overview) {
	add := func(format string, args ...any) { o.Problems = append(o.Problems, fmt.Sprintf(format, args...)) }
	if err := a.ready(); err != nil {
		add("This daemon is not ready: %v.", err)
	}
	for _, t := range o.Tenants {
		if err := a.roomFor(t.Name); err != nil && !errors.Is(err, errMemoryFull) {
			add("Tenant %s: %v.", t.Name, err)
		}
	}
	if o.Pool != nil && o.Pool.Queue > 0 {
		add("%s requests are queued for a php-fpm worker, and %s are waiting for a lock.", admin.FormatCount(o.Pool.Queue), admin.FormatCount(o.Waiting))
	}
	for _, h := range o.Members {
		if !h.Alive {
			add("Node %s is down.", h.Name)
		}
	}
}
