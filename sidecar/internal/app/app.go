// Package app assembles the daemon from its components and manages their lifecycle. Each startup
// step may register a stop hook, and Stop runs the hooks in reverse order. Multiple apps can run in
// one process.
package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fastcgi"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// App is a running daemon.
type App struct {
	cfg     config.Config
	version string
	log     *slog.Logger
	started time.Time

	registry      *prometheus.Registry
	clock         *clock.Boot
	store         *store.Store
	local         *journal.Local   // executes commands on this node's store
	node          *clusterNode     // nil in standalone mode
	executor      command.Executor // the cluster's executor, or local in standalone mode
	nearCache     *nearcache.Cache // in front of executor, for the requests of clients
	locker        *locks.Locker
	lockMetrics   *locks.Metrics
	reporter      *reporter
	journal       *journal.Journal          // nil without a data directory, and on an agent
	livenessFiles map[string]*liveness.File // by tenant; empty unless locksSurviveRestart
	tenants       *tenant.Set
	sockets       []*native.Server

	inherited inheritedListeners // not yet claimed by a server

	loaded    atomic.Bool // the journal was replayed
	serving   atomic.Bool // Start has completed
	stopping  atomic.Bool
	failed    chan error
	replayed  chan struct{} // closed once loaded is set
	stopHooks []stopHook
}

// stopHook reverses one step of Start.
type stopHook struct {
	name string
	run  func() error
}

// Start starts a daemon, which the caller must Stop. If a step fails, Start rolls back the earlier
// steps and returns the error.
func Start(cfg config.Config, version string, log *slog.Logger) (*App, error) {
	a := &App{
		cfg:           cfg,
		version:       version,
		log:           log,
		started:       time.Now(),
		registry:      prometheus.NewRegistry(),
		failed:        make(chan error, 4),
		replayed:      make(chan struct{}),
		livenessFiles: make(map[string]*liveness.File),
	}
	a.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collector(a.collect))
	steps := []func() error{
		a.inheritListeners,
		a.resolveMemoryLimit,
		a.startTenants,
		a.startStore,
		a.createReporter,
		a.startGCTuner,
		a.openSockets,
		a.startHousekeeping,
		a.startAdmin,
		a.serveSockets,
		a.loadJournal,
		a.startRedis,
		a.rejectUnusedListeners,
		a.startClusterNode,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, errors.Join(err, a.Stop())
		}
	}
	a.serving.Store(true)
	a.announceStarted()
	return a, nil
}

// announceStarted logs that the daemon accepts clients, and tells systemd. A cluster node does not
// wait until it is ready, because the other nodes and the bootstrap may come later.
func (a *App) announceStarted() {
	a.log.Info("ready", "version", a.version, "socket", a.cfg.Socket, "resp", a.cfg.RESP.String(), "admin", a.cfg.Admin.String())
	a.notify(daemon.SdNotifyReady)
}

// Failed returns a channel that receives fatal component errors. The caller should then call Stop.
func (a *App) Failed() <-chan error { return a.failed }

// Stop shuts the daemon down and is idempotent. Client sockets close late and concurrently to
// minimize downtime during a restart. It logs all errors, and returns those that mean that changes
// were lost.
func (a *App) Stop() (lossErr error) {
	a.stopping.Store(true)
	a.notify(daemon.SdNotifyStopping)
	for _, hook := range slices.Backward(a.stopHooks) {
		err := hook.run()
		if err != nil {
			a.log.Error("failed to stop component", "component", hook.name, "error", err)
		}
		if errors.Is(err, journal.ErrNotWritable) {
			lossErr = err
		}
	}
	a.stopHooks = nil
	return lossErr
}

func (a *App) onStop(name string, run func() error) {
	a.stopHooks = append(a.stopHooks, stopHook{name, run})
}

// runComponent runs a component in its own goroutine and reports its error through Failed.
func (a *App) runComponent(name string, component func() error) {
	go func() {
		if err := component(); err != nil {
			a.failed <- fmt.Errorf("%s: %w", name, err)
		}
	}()
}

// startBackground runs a component in its own goroutine. stop cancels it and waits for it to exit.
func startBackground(component func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { component(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// stats returns this node's store statistics for all tenants, including follower replicas.
func (a *App) stats() command.Stats { return a.tenantStats("") }

// tenantStats is like stats for one tenant. An empty name selects all tenants.
func (a *App) tenantStats(tenant string) command.Stats {
	stats := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	_, err := a.local.Do(context.Background(), stats)
	if err != nil {
		a.log.Warn("failed to read store statistics", "error", err)
	}
	return stats.Response
}

// evictionPolicies maps the values of memory.eviction.
var evictionPolicies = map[string]store.Eviction{
	"lru": store.EvictLRU, "volatile-ttl": store.EvictVolatileTTL, "noeviction": store.EvictNone,
}

// readHostClocks is a variable so that tests can step the wall clock.
var readHostClocks = clock.ReadHost

// startStore creates the empty store, the journal, the executor, the near cache and the locker.
func (a *App) startStore() error {
	state := store.New(store.Limits{
		Total: int64(a.cfg.Memory.Limit), Tenants: a.memoryLimits(),
		Eviction: evictionPolicies[a.cfg.Memory.Eviction],
	})
	a.store = state
	a.clock = clock.NewBoot(readHostClocks)
	a.onStop("near cache", a.closeNearCache)
	// Registered early so that it closes late: the sockets and the cluster write to the journal.
	a.onStop("journal", a.closeJournal)
	if a.cfg.Cluster.Enabled() {
		if err := a.connectPeers(state); err != nil {
			return err
		}
		a.onStop("cluster", a.disconnectPeers)
	}
	var persister journal.Persister
	if hasJournal(a.cfg) {
		if err := a.createJournal(state); err != nil {
			return err
		}
		persister = a.journal
	}
	a.local = journal.NewLocal(state, a.clock.Now, persister)
	a.executor = a.local
	if a.node != nil {
		a.executor = a.node.Executor
	}
	if err := a.createNearCache(); err != nil {
		return err
	}
	a.lockMetrics = locks.NewMetrics(a.registry)
	lockConfig := locks.Config{
		Lease: a.cfg.Lock.Lease, MaxHold: a.cfg.Lock.MaxHold, IsLockNeeded: a.isHolderAlive,
		Log: a.log, Metrics: a.lockMetrics,
	}
	if a.node != nil {
		lockConfig.PollInterval = waiterPollInterval
	}
	a.locker = locks.New(replayGuard{a.nearCache, &a.loaded}, lockConfig)
	return nil
}

func hasJournal(cfg config.Config) bool { return cfg.Data != "" && !cfg.Cluster.IsAgent() }

func (a *App) createReporter() error {
	a.reporter = &reporter{
		cfg:         a.cfg,
		version:     a.version,
		started:     a.started,
		source:      a.local,
		node:        a.node,
		tenants:     a.tenants,
		nearCache:   a.nearCache,
		locker:      a.locker,
		lockMetrics: a.lockMetrics,
		metrics:     a.registry,
		ready:       a.ready,
		connections: a.connections,
	}
	if a.cfg.Cluster.IsAgent() {
		a.reporter.source = a.executor
	}
	if !a.cfg.FPM.IsZero() {
		a.reporter.pool = &fastcgi.Pool{Address: a.cfg.FPM.String(), StatusAddress: a.cfg.FPMStatus.String()}
	}
	return nil
}

// isHolderAlive reports whether the holder of a lock granted before a restart is still alive. known
// is false if that cannot be determined.
func (a *App) isHolderAlive(tenant string, h *command.Holder) (alive, known bool) {
	f := a.livenessFiles[tenant]
	if f == nil {
		return false, false
	}
	return f.IsAlive(h.Client.LivenessID, h.Client.PID)
}

// locksSurviveRestart is false only for a standalone daemon without a data directory.
func (a *App) locksSurviveRestart() bool { return a.cfg.Data != "" || a.cfg.Cluster.IsAgent() }

// openLivenessFile opens the file that tracks a tenant's lock holders across restarts, or returns
// nil if there is no need for one. Without a data directory it is next to the main socket, whose
// directory is shared with the clients and so outlives the daemon's container.
func (a *App) openLivenessFile(tenant string) (*liveness.File, error) {
	if !a.locksSurviveRestart() {
		return nil, nil
	}
	path := a.cfg.Socket + ".liveness-" + tenant
	location := "an agent needs a data directory or a writable socket directory"
	if a.cfg.Data != "" {
		if err := journal.MakeDir(a.cfg.Data); err != nil { // an agent has no journal that creates it
			return nil, fmt.Errorf("data directory %s: %w", a.cfg.Data, err)
		}
		path = filepath.Join(a.cfg.Data, "liveness-"+tenant)
		location = "data directory"
	}
	f, err := liveness.Open(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	a.livenessFiles[tenant] = f
	a.onStop("liveness file", f.Close)
	return f, nil
}

// fsyncPolicies maps the values of journal.fsync.
var fsyncPolicies = map[string]journal.Fsync{"everysec": journal.EverySec, "always": journal.Always, "no": journal.Never}

// createJournal creates the data directory and the journal for state. It does not open the journal.
func (a *App) createJournal(state *store.Store) error {
	if err := journal.MakeDir(a.cfg.Data); err != nil {
		return fmt.Errorf("data directory %s: %w", a.cfg.Data, err)
	}
	keys, err := a.loadKeys()
	if err != nil {
		return err
	}
	cfg := journal.Config{
		Dir: a.cfg.Data, Fsync: fsyncPolicies[a.cfg.Journal.Fsync], PersistValues: a.cfg.Journal.Values, Keys: keys,
		SnapshotThreshold: int64(a.cfg.Journal.SnapshotAfter), Log: a.log, Metrics: journal.NewMetrics(a.registry),
		Clock: a.clock.Now, PersistedClock: a.clock,
	}
	if a.node != nil {
		cfg.Cluster = a.node.Engine()
	}
	a.journal = journal.New(cfg, state)
	return nil
}

// loadKeys returns nil if the journal is not encrypted.
func (a *App) loadKeys() (*journal.Keys, error) {
	if a.cfg.Journal.KeyFile == "" {
		return nil, nil
	}
	keys, err := journal.LoadKeys(a.cfg.Journal.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("journal.key_file: %w", err)
	}
	return keys, nil
}

// closeJournal closes the journal and, in a cluster, records the clean shutdown.
func (a *App) closeJournal() error {
	if a.journal == nil {
		return nil
	}
	err := a.journal.Close()
	if err == nil && a.node != nil && a.loaded.Load() {
		return a.node.marker.markStopped()
	}
	return err
}

// loadJournal replays the journal. Until it returns, requests fail with native.ErrStarting.
func (a *App) loadJournal() error {
	if a.journal != nil {
		if err := a.journal.Open(); err != nil {
			return fmt.Errorf("data directory %s: %w", a.cfg.Data, err)
		}
	}
	a.loaded.Store(true)
	close(a.replayed)
	for _, s := range a.sockets {
		s.Ready()
	}
	if a.locksSurviveRestart() {
		stop := startBackground(a.locker.AdoptLocks)
		a.onStop("adopted locks", func() error {
			stop()
			return nil
		})
	}
	return nil
}

// startHousekeeping starts periodic maintenance. It stops just before the sockets close, so that
// writes committed during shutdown are still synced.
func (a *App) startHousekeeping() error {
	stop := startBackground(a.runHousekeeping)
	a.onStop("housekeeping", func() error {
		stop()
		if a.journal == nil {
			return nil
		}
		return a.journal.PrepareClose()
	})
	return nil
}

const (
	housekeepingInterval = 500 * time.Millisecond
	sweepLimit           = 1_000 // expired entries removed per shard and interval
)

// runHousekeeping performs periodic maintenance until ctx is canceled.
func (a *App) runHousekeeping(ctx context.Context) {
	tick := time.NewTicker(housekeepingInterval)
	defer tick.Stop()
	pingWatchdog := a.watchdog()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			a.clock.Adjust()
			for _, s := range a.sockets {
				s.TouchSocket()
			}
			if !a.loaded.Load() {
				pingWatchdog()
				continue
			}
			// A snapshot would omit the replicas of a server that has not started them yet.
			if a.journal != nil && a.serving.Load() {
				a.journal.Tick()
			}
			a.sweepExpired(ctx)
			a.reporter.recordSample(ctx, time.Now())
			pingWatchdog() // last, so that a hang above trips the watchdog
		}
	}
}

func (a *App) sweepExpired(ctx context.Context) {
	if a.cfg.Cluster.IsAgent() {
		return
	}
	if _, err := command.SweepAll(ctx, a.executor, sweepLimit); err != nil {
		a.log.Warn("failed to remove expired entries; will retry", "error", err)
	}
}

// openSockets listens on every tenant's socket. The servers share one locker, so they are closed
// concurrently.
func (a *App) openSockets() error {
	a.onStop("sockets", func() error {
		var closed sync.WaitGroup
		for _, s := range a.sockets {
			closed.Go(s.Close)
		}
		closed.Wait()
		return nil
	})
	// Another daemon can start as soon as a socket is closed.
	a.onStop("near cache readers", func() error {
		a.nearCache.Revoke()
		return nil
	})
	connQuota := tenant.NewQuota(int64(a.cfg.Limits.Connections))
	metrics := native.NewMetrics(a.registry)
	open := func(name, path string, perms server.SocketPermissions) error {
		livenessFile, err := a.openLivenessFile(name)
		if err != nil {
			return err
		}
		s, err := native.Listen(native.Config{
			Path: path, Permissions: perms, Listener: a.inherited.claim(path), Tenant: a.tenants.MustGet(name), Connections: connQuota,
			UserAliases: a.cfg.Session.UserAliases, IsMainSocket: name == config.DefaultTenant,
			MaxFrame: int(a.cfg.Limits.MaxFrame), MessageTimeout: a.cfg.Limits.MessageTimeout, Version: a.version, Log: a.log, Metrics: metrics,
			Status: a.reporter.report, StatusMayBlock: a.reporter.mayBlock(name),
			Batching: a.node != nil, Cluster: a.clusterAdmin(), Liveness: livenessFile,
			NearCache:      a.nearCache,
			MaxUnreadFiles: a.maxUnreadFiles(),
		}, a.locker)
		if err != nil {
			return err
		}
		a.sockets = append(a.sockets, s)
		return nil
	}
	if err := open(config.DefaultTenant, a.cfg.Socket, a.socketPermissions()); err != nil {
		return err
	}
	for _, t := range a.cfg.Tenants {
		if t.Socket == "" {
			continue
		}
		if err := open(t.Name, t.Socket, server.SocketPermissions{Mode: t.Mode, Owner: t.Owner, Group: t.Group}); err != nil {
			return fmt.Errorf("tenant %s: %w", t.Name, err)
		}
	}
	return nil
}

func (a *App) serveSockets() error {
	for _, s := range a.sockets {
		a.runComponent("socket", s.Serve)
	}
	return nil
}

// connections returns the number of open connections across all tenant sockets.
func (a *App) connections() (n int) {
	for _, s := range a.sockets {
		n += s.Connections()
	}
	return n
}

// ready returns nil if the daemon can serve requests, and the reason otherwise. Memory is
// deliberately not a condition: a full daemon still serves its established sessions.
func (a *App) ready() error {
	switch {
	case a.stopping.Load():
		return locks.ErrStopping
	case !a.serving.Load():
		return native.ErrStarting
	}
	var err error
	if a.journal != nil {
		err = a.journal.Ready()
	}
	if err == nil && a.node != nil {
		err = a.node.CheckReady()
	}
	return err
}

// checkSafeToStop returns nil unless other nodes depend on this one for a quorum.
func (a *App) checkSafeToStop() error {
	switch {
	case a.node == nil:
		return nil
	case !a.serving.Load():
		return native.ErrStarting
	case a.cfg.Cluster.IsServer():
		time.Sleep(replica.StatusDelay) // the caller may have just killed another server
	}
	return a.node.CheckSafeToStop()
}
