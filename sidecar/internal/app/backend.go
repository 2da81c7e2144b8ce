package app

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/endings"
	"github.com/coatcheck/coatcheck/sidecar/internal/gctuner"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// backend executes commands. They pass through the locker, the near cache and, in a cluster, the
// node, before they reach the store and its journal.
type backend struct {
	*environment

	tenants     *tenant.Set
	liveness    *livenessFiles
	clock       *clock.Boot
	store       *store.Store
	journal     *journal.Journal // nil without a data directory, and on an agent
	local       *journal.Local   // executes commands on this node's store
	node        *clusterNode     // nil in standalone mode
	executor    command.Executor // the cluster's executor, or local in standalone mode
	nearCache   *nearcache.Cache // in front of executor, for the requests of clients
	locker      *locks.Locker
	lockMetrics *locks.Metrics
	endings     *endings.History
	lastBackup  atomic.Pointer[status.Backup] // nil if none is known
}

// newBackend returns a backend that is usable after create.
func newBackend(env *environment) *backend {
	return &backend{
		environment: env,
		tenants:     newTenants(env.cfg),
		liveness:    &livenessFiles{environment: env, byTenant: make(map[string]*liveness.File)},
	}
}

// evictionPolicies maps the values of memory.eviction.
var evictionPolicies = map[string]store.Eviction{
	"noeviction": store.NoEviction, "volatile-lru": store.VolatileLRU, "allkeys-lru": store.AllKeysLRU,
}

// compressions maps the values of memory.compression.
var compressions = map[string]command.Compression{"s2": command.S2, "zstd": command.Zstd, "none": command.NoCompression}

// readHostClocks is a variable so that tests can step the wall clock.
var readHostClocks = clock.ReadHost

// create creates the empty store, the journal, the executor, the near cache and the locker.
func (b *backend) create() error {
	state := store.New(store.Limits{
		Total:       int64(b.cfg.Memory.Limit),
		Tenants:     memoryLimits(b.cfg),
		Eviction:    evictionPolicies[b.cfg.Memory.Eviction],
		Compression: compressions[b.cfg.Memory.Compression],
	})
	b.store = state
	b.endings = b.newEndings()
	state.OnSessionEnd(b.endings.Record)
	b.loadLastBackup()
	b.clock = clock.NewBoot(readHostClocks)
	b.onStop("near cache", b.closeNearCache)
	// Registered early so that it closes late: the sockets and the cluster write to the journal.
	b.onStop("journal", b.closeJournal)
	if b.cfg.Cluster.Enabled() {
		if err := b.connectPeers(); err != nil {
			return err
		}
		b.onStop("cluster", b.node.disconnect)
	}
	var persister journal.Persister
	if resource.HasJournal(b.cfg) {
		if err := b.createJournal(); err != nil {
			return err
		}
		persister = b.journal
	}
	b.local = journal.NewLocal(state, b.clock.Now, persister)
	b.executor = b.local
	if b.node != nil {
		b.executor = b.node.Executor
	}
	if b.node != nil && b.node.isInitializing {
		b.executor = initReminder{b.node}
	}
	b.createNearCache()
	b.lockMetrics = locks.NewMetrics(b.registry)
	lockConfig := locks.Config{
		Lease:        b.cfg.Lock.Lease,
		MaxHold:      b.cfg.Lock.MaxHold,
		IsLockNeeded: b.liveness.isHolderAlive,
		Log:          b.log,
		Metrics:      b.lockMetrics,
	}
	if b.node != nil {
		lockConfig.PollInterval = waiterPollInterval
	}
	b.locker = locks.New(replayGuard{b.nearCache, &b.loaded}, lockConfig)
	return nil
}

func (b *backend) startGCTuner() error {
	cfg := gctuner.Config{Store: b.store, Cluster: b.cfg.Cluster, Replayed: b.replayed}
	b.runUntilStop("garbage collector", func(ctx context.Context) { gctuner.Run(ctx, cfg) })
	return nil
}

// adoptLocks takes over the locks that this node's clients held before the restart.
func (b *backend) adoptLocks() error {
	if resource.LocksSurviveRestart(b.cfg) {
		b.runUntilStop("adopted locks", b.locker.AdoptLocks)
	}
	return nil
}

// stats returns this node's store statistics for all tenants, including follower replicas.
func (b *backend) stats() command.Stats { return b.tenantStats("") }

// tenantStats is like stats for one tenant. An empty name selects all tenants.
func (b *backend) tenantStats(tenant string) command.Stats {
	stats := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	_, err := b.local.Do(context.Background(), stats)
	if err != nil {
		b.log.Warn("failed to read store statistics", "error", err)
	}
	return stats.Response
}

// ready returns nil if the daemon can serve requests, and the reason otherwise. Memory is
// deliberately not a condition: a full daemon evicts and keeps serving.
func (b *backend) ready() error {
	switch {
	case b.stopping.Load():
		return locks.ErrStopping
	case !b.serving.Load():
		return native.ErrStarting
	}
	var err error
	if b.journal != nil {
		err = b.checkJournal()
	}
	if err == nil && b.node != nil {
		err = b.node.CheckReady()
	}
	return err
}

// checkSafeToStop returns nil unless other nodes depend on this one for a quorum.
func (b *backend) checkSafeToStop() error {
	switch {
	case b.node == nil:
		return nil
	case !b.serving.Load():
		return native.ErrStarting
	case b.cfg.Cluster.IsServer():
		time.Sleep(replica.StatusDelay) // the caller may have just killed another server
	}
	return b.node.CheckSafeToStop()
}
