package app

import (
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// memoryLimits returns the memory limits of the tenants that set memory_limit.
func (a *App) memoryLimits() map[string]int64 {
	limits := make(map[string]int64)
	for _, t := range a.cfg.Tenants {
		if t.MemoryLimit > 0 {
			limits[t.Name] = int64(t.MemoryLimit)
		}
	}
	return limits
}

// startTenants creates the tenants: "default", the tenants in the configuration, and the tenants
// that appear only in the file of Redis users.
func (a *App) startTenants() (err error) {
	if path := a.cfg.Redis.Users; path != "" && !a.cfg.RESP.IsZero() {
		if a.users, err = redis.ReadUsers(path); err != nil {
			return err
		}
	}
	names := map[string]bool{config.DefaultTenant: true}
	for _, t := range a.cfg.Tenants {
		names[t.Name] = true
	}
	for _, u := range a.users {
		names[u.Tenant] = true
	}
	limits := make(map[string]tenant.Limits)
	for name := range names {
		limits[name] = a.limitsOf(a.cfg.Tenant(name))
	}
	a.tenants = tenant.NewSet(limits, a.scheduler(len(names)))
	a.warnOfMemory(names)
	a.warnOfFiles()
	return nil
}

func (a *App) limitsOf(t config.Tenant) tenant.Limits {
	return tenant.Limits{
		UIDs: t.AllowedUIDs, Connections: t.Connections, Rate: t.RequestsPerSecond, Waiters: t.Waiters,
		InputBuffer: int64(a.cfg.Limits.InputBuffer), OutputBuffer: int64(a.cfg.Limits.OutputBuffer),
	}
}

// scheduler returns the scheduler that shares the processor time between tenants. It returns nil if
// there is only one tenant. It also returns nil if each change waits for the disk or for another
// host: then the wait takes most of the time, and waiting requests should share it.
func (a *App) scheduler(tenants int) *tenant.Scheduler {
	if tenants < 2 || a.hosts != nil || a.cfg.Data != "" && a.cfg.Journal.Fsync == "always" {
		return nil
	}
	return tenant.NewScheduler(runtime.GOMAXPROCS(0))
}

// warnOfMemory logs a warning if the sessions of one tenant could fill the memory of all.
func (a *App) warnOfMemory(names map[string]bool) {
	all := int64(a.cfg.Memory.Limit)
	if len(names) < 2 || all == 0 {
		return
	}
	own, sum := a.memoryLimits(), int64(0)
	for name := range names {
		limit, ok := own[name]
		if !ok {
			limit = int64(a.cfg.Memory.TenantLimit)
		}
		if limit == 0 {
			a.log.Warn("the sessions of a tenant without a memory limit can fill the memory of all tenants; set its memory_limit, or memory.tenant_limit",
				"tenant", name, "memory.limit", all)
			return
		}
		sum += limit
	}
	if sum > all {
		a.log.Warn("the memory limits of the tenants together exceed memory.limit: one tenant's sessions can leave others less than their limit",
			"sum", sum, "memory.limit", all)
	}
}

// spareFiles is how many files the daemon has open beside connections, at most.
const spareFiles = 64

// warnOfFiles logs a warning if the connection limits are higher than the limit of open files. Go's
// runtime has already raised the soft limit to the hard limit.
func (a *App) warnOfFiles() {
	need := a.cfg.Limits.Connections + spareFiles
	if !a.cfg.RESP.IsZero() {
		need += a.cfg.Redis.Connections
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err == nil && limit.Cur < uint64(need) {
		a.log.Warn("more connections are allowed than files can be open; raise LimitNOFILE, or lower limits.connections or redis.connections",
			"files", limit.Cur, "needed", need)
	}
}
