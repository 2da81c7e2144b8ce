package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// A memory.near_cache of auto is a share of the memory limit, up to a maximum.
const (
	nearCacheLimitDivisor = 16
	maxAutoNearCacheBytes = 32 << 20
)

// createNearCache puts the near cache in front of the executor.
func (b *backend) createNearCache() {
	cfg := nearcache.Config{Sizes: b.nearCacheSizes(), Memory: nearCacheMemory{store: b.store, clock: b.clock}, Log: b.log}
	if b.node != nil {
		cfg.LeaseOf = b.node.ReadLeaseOf
	}
	b.nearCache = nearcache.New(b.executor, cfg)
	if b.node == nil {
		b.store.TrackCaches(b.nearCache)
	} else {
		b.node.HoldReadLeases(b.nearCache, nearcache.Now)
	}
}

// closeNearCache must run after everything that reads, writes or invalidates has stopped.
func (b *backend) closeNearCache() error {
	if b.nearCache == nil {
		return nil
	}
	return b.nearCache.Close()
}

// nearCacheSizes returns the size of each tenant's region. With auto, the tenants divide the share
// of memory.limit, so that their regions together cannot crowd out the sessions. On a platform
// without shared memory, auto means none, and an explicit size causes a warning on first use.
func (b *backend) nearCacheSizes() map[string]int64 {
	if b.cfg.Memory.NearCache == config.Auto && !platform.Native {
		return nil
	}
	totalLimit := int64(b.cfg.Memory.Limit)
	tenants := b.tenants.All()
	sizes := make(map[string]int64, len(tenants))
	for _, t := range tenants {
		size := int64(b.cfg.Memory.NearCache)
		if b.cfg.Memory.NearCache == config.Auto {
			size = maxAutoNearCacheBytes
			if totalLimit != 0 {
				size = min(size, totalLimit/nearCacheLimitDivisor/int64(len(tenants)))
			}
			if limit := int64(b.cfg.Tenant(t.Name).MemoryLimit); limit != 0 {
				size = min(size, limit/nearCacheLimitDivisor)
			}
		}
		sizes[t.Name] = size
	}
	return sizes
}

// nearCacheMemory charges regions to the store's limits.
type nearCacheMemory struct {
	store *store.Store
	clock *clock.Boot
}

// Reserve implements nearcache.Memory.
func (m nearCacheMemory) Reserve(tenant string, bytes int64) bool {
	return m.store.Reserve(tenant, bytes, m.clock.Now())
}

// Release implements nearcache.Memory.
func (m nearCacheMemory) Release(tenant string, bytes int64) { m.store.Release(tenant, bytes) }
