package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// A memory.near_cache of auto is a share of the memory limit, up to a maximum.
const (
	nearCacheLimitDivisor = 16
	maxAutoNearCacheBytes = 32 << 20
)

// createNearCache puts the near cache in front of the executor.
func (a *App) createNearCache() error {
	sizes, err := a.nearCacheSizes()
	if err != nil {
		return err
	}
	cfg := nearcache.Config{Sizes: sizes, Memory: nearCacheMemory{a}, Log: a.log}
	if a.node != nil {
		cfg.LeaseOf = a.node.ReadLeaseOf
	}
	a.nearCache = nearcache.New(a.executor, cfg)
	if a.node == nil {
		a.store.TrackCaches(a.nearCache)
	} else {
		a.node.HoldReadLeases(a.nearCache, nearcache.Now)
	}
	return nil
}

// closeNearCache must run after everything that reads, writes or invalidates has stopped.
func (a *App) closeNearCache() error {
	if a.nearCache == nil {
		return nil
	}
	return a.nearCache.Close()
}

// nearCacheSizes returns the size of each tenant's region. With auto, the tenants divide the share
// of memory.limit, so that their regions together cannot crowd out the sessions. On a platform
// without shared memory, auto means none, and an explicit size causes a warning on first use.
func (a *App) nearCacheSizes() (map[string]int64, error) {
	if a.cfg.Memory.NearCache == config.Auto && !platform.Native {
		return nil, nil
	}
	totalLimit := int64(a.cfg.Memory.Limit)
	if a.cfg.Memory.NearCache == config.Auto && totalLimit == 0 && a.cfg.Cluster.IsAgent() {
		var err error
		if totalLimit, err = a.autoMemoryLimit(); err != nil { // its container may be small
			return nil, err
		}
	}
	tenants := a.tenants.All()
	sizes := make(map[string]int64, len(tenants))
	for _, t := range tenants {
		size := int64(a.cfg.Memory.NearCache)
		if a.cfg.Memory.NearCache == config.Auto {
			size = maxAutoNearCacheBytes
			if totalLimit != 0 {
				size = min(size, totalLimit/nearCacheLimitDivisor/int64(len(tenants)))
			}
			if limit := a.tenantMemoryLimit(t.Name); limit != 0 {
				size = min(size, limit/nearCacheLimitDivisor)
			}
		}
		sizes[t.Name] = size
	}
	return sizes, nil
}

// nearCacheMemory charges regions to the store's limits.
type nearCacheMemory struct{ a *App }

// Reserve implements nearcache.Memory.
func (m nearCacheMemory) Reserve(tenant string, bytes int64) bool {
	return m.a.store.Reserve(tenant, bytes, m.a.clock.Now())
}

// Release implements nearcache.Memory.
func (m nearCacheMemory) Release(tenant string, bytes int64) { m.a.store.Release(tenant, bytes) }

func (a *App) collectNearCache(tenant string, emit emitFunc) {
	const hitsHelp = "Reads served from the near cache per tenant, by reader (extension or daemon)."
	s := a.nearCache.Stats(tenant)
	emit("coatcheck_near_cache_bytes", "Size of the near cache per tenant. 0 until its first use.", s.Bytes)
	emit("coatcheck_near_cache_hits_total", hitsHelp, s.ClientHits, "reader", "extension")
	emit("coatcheck_near_cache_hits_total", hitsHelp, s.DaemonHits, "reader", "daemon")
	emit("coatcheck_near_cache_misses_total", "Reads that the near cache could not serve, per tenant.", s.Misses)
	emit("coatcheck_near_cache_invalidations_total", "Changes of cached keys, flushes and lost read leases per tenant.", s.Invalidations)
}
