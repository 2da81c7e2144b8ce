package app

import (
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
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

// tenantMemoryLimit returns a tenant's own memory limit in bytes, or 0 if it has none.
func (a *App) tenantMemoryLimit(name string) int64 {
	return int64(a.cfg.Tenant(name).MemoryLimit)
}

// startTenants creates the default tenant and those named in the configuration.
func (a *App) startTenants() error {
	names := map[string]bool{config.DefaultTenant: true}
	for _, t := range a.cfg.Tenants {
		names[t.Name] = true
	}
	limits := make(map[string]tenant.Limits)
	for name := range names {
		limits[name] = a.tenantLimits(a.cfg.Tenant(name))
	}
	a.tenants = tenant.NewSet(limits)
	a.warnIfMemoryOvercommitted(names)
	a.warnIfFileLimitTooLow()
	return nil
}

func (a *App) tenantLimits(t config.Tenant) tenant.Limits {
	return tenant.Limits{
		UIDs: t.AllowedUIDs, Connections: t.Connections, Rate: t.RequestsPerSecond, Waiters: t.Waiters,
		InputBuffer: int64(a.cfg.Limits.InputBuffer), OutputBuffer: int64(a.cfg.Limits.OutputBuffer),
	}
}

// warnIfMemoryOvercommitted warns if one tenant's sessions could starve the others of memory.
func (a *App) warnIfMemoryOvercommitted(names map[string]bool) {
	totalLimit := int64(a.cfg.Memory.Limit)
	if len(names) < 2 || totalLimit == 0 {
		return
	}
	var sum int64
	for name := range names {
		limit := a.tenantMemoryLimit(name)
		if limit == 0 {
			a.log.Warn("tenant without a memory limit can exhaust memory.limit; set its memory_limit",
				"tenant", name, "memory.limit", totalLimit)
			return
		}
		sum += limit
	}
	if sum > totalLimit {
		a.log.Warn("sum of tenant memory limits exceeds memory.limit; tenants may not get their full quota",
			"sum", sum, "memory.limit", totalLimit)
	}
}

// reservedFileDescriptors is an upper bound on descriptors used for anything but connections.
const reservedFileDescriptors = 64

// warnIfFileLimitTooLow compares the connection limits with RLIMIT_NOFILE. The Go runtime has
// already raised the soft limit to the hard limit.
func (a *App) warnIfFileLimitTooLow() {
	required := a.cfg.Limits.Connections + reservedFileDescriptors
	if len(a.cfg.RedisEndpoints()) > 0 {
		required += a.cfg.Limits.Connections
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err == nil && limit.Cur < uint64(required) {
		a.log.Warn("connection limits exceed the open file limit; raise LimitNOFILE, or lower limits.connections",
			"files", limit.Cur, "needed", required)
	}
}

// maxUnreadFiles returns each socket's share of the kernel's limit on descriptors in flight, which
// is RLIMIT_NOFILE. The shares add up to a quarter of it, because tracking an unread descriptor may
// take an open one, and those that earlier daemons have passed still count.
func (a *App) maxUnreadFiles() int {
	const maxShare = 1_024 // bounds the time to probe them all
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return maxShare
	}
	return int(max(1, min(maxShare, limit.Cur/4/uint64(len(a.tenants.All())))))
}
