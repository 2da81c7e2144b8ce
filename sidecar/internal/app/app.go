// Package app builds the daemon from its parts. Start runs a list of steps. Each step can register
// an undo function, and Stop runs these functions in reverse order. Several apps can run in one
// process.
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
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fastcgi"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/gate"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/php"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// App is a running daemon.
type App struct {
	cfg     config.Config
	version string
	log     *slog.Logger
	started time.Time

	registry  *prometheus.Registry
	clock     *clock.Boot
	local     *journal.Local   // executes commands on the store of this host
	hosts     *hosts           // nil without a cluster
	executor  command.Executor // local, or that of the cluster
	locker    *locks.Locker
	lockTimes *locks.Metrics
	history   history
	journal   *journal.Journal          // nil without a data directory
	clients   map[string]*liveness.File // by tenant; empty without a data directory
	tenants   *tenant.Set
	users     redis.Users // of the Redis protocol
	sockets   []*php.Server
	pool      *fastcgi.Pool // nil without an fpm address
	gate      *gate.Gate    // nil without a gate address

	inherited inherited // from systemd, and not used yet
	reserve   []byte    // see reserveGarbage

	loaded   atomic.Bool // the journal was replayed
	serving  atomic.Bool // Start is done: all addresses accept connections
	stopping atomic.Bool
	failed   chan error
	undos    []undo
}

// undo reverses one step of Start.
type undo struct {
	name string
	run  func() error
}

// Start starts a daemon. The caller must call Stop. If a step fails, Start undoes the earlier steps
// and returns the error.
func Start(cfg config.Config, version string, log *slog.Logger) (*App, error) {
	a := &App{
		cfg: cfg, version: version, log: log, started: time.Now(),
		registry: prometheus.NewRegistry(), failed: make(chan error, 4), clients: make(map[string]*liveness.File),
	}
	a.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collector(a.collect))
	if !cfg.FPM.IsZero() {
		a.pool = &fastcgi.Pool{Address: cfg.FPM.String(), StatusAddress: cfg.FPMStatus.String()}
	}
	steps := []func() error{
		a.reserveGarbage, a.inherit, a.startStore, a.startTenants, a.makeGate, a.openSockets, a.startHousekeeping, a.startAdmin, a.serveSockets,
		a.loadJournal, a.startRESP, a.startGate, a.disinherit, a.joinGroups, a.tellReady,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			a.Stop()
			return nil, err
		}
	}
	a.serving.Store(true)
	return a, nil
}

// serves logs that the daemon is ready and sends state to systemd.
func (a *App) serves(state string) {
	a.log.Info("ready", "version", a.version, "socket", a.cfg.Socket, "resp", a.cfg.RESP.String(), "admin", a.cfg.Admin.String(), "gate", a.cfg.Gate.Address.String())
	a.notify(state)
}

// Failed returns a channel that delivers an error when a part of the daemon fails. The caller
// should then call Stop.
func (a *App) Failed() <-chan error { return a.failed }

// Stop stops the daemon. The clients' sockets close near the end and at the same time, so that
// clients hardly notice a restart.
func (a *App) Stop() {
	a.stopping.Store(true)
	a.notify(daemon.SdNotifyStopping)
	for _, u := range slices.Backward(a.undos) {
		if err := u.run(); err != nil {
			a.log.Error("could not stop cleanly", "part", u.name, "error", err)
		}
	}
	a.undos = nil
}

func (a *App) onStop(name string, run func() error) { a.undos = append(a.undos, undo{name, run}) }

// run runs a part of the daemon in a new goroutine. An error from the part goes to Failed.
func (a *App) run(name string, part func() error) {
	go func() {
		if err := part(); err != nil {
			a.failed <- fmt.Errorf("%s: %w", name, err)
		}
	}()
}

// background runs part in a goroutine. The result ends it, and waits for that.
func background(part func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { part(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// stats returns the counts of all tenants' entries on this host, copies included.
func (a *App) stats() command.Stats { return a.statsOf("") }

// statsOf returns the counts of one tenant's entries. The empty name means all tenants.
func (a *App) statsOf(tenant string) command.Stats {
	stats := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}}
	_, err := a.local.Do(context.Background(), stats)
	if err != nil {
		a.log.Warn("could not count the stored entries", "error", err)
	}
	return stats.Response
}

// evictions are the values of memory.eviction.
var evictions = map[string]store.Eviction{
	"lru": store.EvictLRU, "volatile-ttl": store.EvictVolatileTTL, "noeviction": store.EvictNone,
}

// startStore creates the empty store, the journal, the executor and the locker.
func (a *App) startStore() error {
	state := store.New(store.Limits{
		Total: int64(a.cfg.Memory.Limit), Tenant: int64(a.cfg.Memory.TenantLimit), Tenants: a.memoryLimits(),
		Eviction: evictions[a.cfg.Memory.Eviction],
	})
	a.clock = clock.NewBoot(time.Now())
	// Registered first so that it closes last: the sockets and the cluster write to the journal.
	a.onStop("journal", a.closeJournal)
	if !a.cfg.Cluster.Bind.IsZero() {
		if err := a.joinPeers(state); err != nil {
			return err
		}
		a.onStop("cluster", a.leavePeers)
	}
	var keeper journal.Keeper
	if a.cfg.Data != "" {
		if err := a.makeJournal(state); err != nil {
			return err
		}
		keeper = a.journal
	}
	a.local = journal.NewLocal(state, a.clock.Now, keeper)
	a.executor = a.local
	a.lockTimes = locks.NewMetrics(a.registry)
	waits := locks.Config{
		Lease: a.cfg.Lock.Lease, MaxHold: a.cfg.Lock.MaxHold, Needed: a.needed,
		Log: a.log, Metrics: a.lockTimes,
	}
	if a.hosts != nil {
		a.executor = a.hosts.executor
		waits.LookAgain = lookAgain
	}
	a.locker = locks.New(replayGuard{a.executor, &a.loaded}, waits)
	return nil
}

// needed reports whether a lock that an earlier daemon granted is still needed, if that is known.
func (a *App) needed(tenant string, h *command.Hold) (needed, known bool) {
	f := a.clients[tenant]
	if f == nil {
		return false, false
	}
	return f.IsAlive(h.Client.LivenessID)
}

// openPresence opens the file by which the clients of a tenant show that they still need their
// locks. Without a data directory no lock outlives the daemon.
func (a *App) openPresence(tenant string) (*liveness.File, error) {
	if a.cfg.Data == "" {
		return nil, nil
	}
	f, err := liveness.Open(filepath.Join(a.cfg.Data, "presence-"+tenant))
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	a.clients[tenant] = f
	a.onStop("presence", f.Close)
	return f, nil
}

// fsyncs are the values of journal.fsync.
var fsyncs = map[string]journal.Fsync{"everysec": journal.EverySec, "always": journal.Always, "no": journal.Never}

// makeJournal creates the data directory and the journal for state. It does not open the journal.
func (a *App) makeJournal(state *store.Store) error {
	if err := journal.MakeDir(a.cfg.Data); err != nil {
		return fmt.Errorf("data directory %s: %w", a.cfg.Data, err)
	}
	var keys *journal.Keys
	if path := a.cfg.Journal.KeyFile; path != "" {
		var err error
		if keys, err = journal.LoadKeys(path); err != nil {
			return fmt.Errorf("journal.key_file: %w", err)
		}
	}
	cfg := journal.Config{
		Dir: a.cfg.Data, Fsync: fsyncs[a.cfg.Journal.Fsync], PersistValues: a.cfg.Journal.Values, Keys: keys,
		SnapshotThreshold: int64(a.cfg.Journal.SnapshotAfter), Log: a.log, Metrics: journal.NewMetrics(a.registry),
	}
	if a.hosts != nil {
		if !cfg.PersistValues {
			return errors.New("journal.values is false, but the log of a cluster always has the values: remove the setting")
		}
		cfg.Cluster = a.hosts.engine
	}
	a.journal = journal.New(cfg, state)
	return nil
}

// closeJournal closes the journal. In a cluster it also records that all data is on the disk.
func (a *App) closeJournal() error {
	if a.journal == nil {
		return nil
	}
	err := a.journal.Close()
	if err == nil && a.hosts != nil && a.loaded.Load() {
		return a.hosts.marker.markStopped()
	}
	return err
}

// loadJournal loads the stored data. Until it is done, requests get the error "starting".
func (a *App) loadJournal() error {
	if a.journal != nil {
		if err := a.journal.Open(); err != nil {
			return fmt.Errorf("data directory %s: %w", a.cfg.Data, err)
		}
	}
	a.boundGarbage()
	a.loaded.Store(true)
	for _, s := range a.sockets {
		s.Ready()
	}
	if a.cfg.Data != "" {
		stop := background(a.locker.AdoptLocks)
		a.onStop("adopted locks", func() error {
			stop()
			return nil
		})
	}
	return nil
}

// startHousekeeping starts the regular maintenance. It runs until the sockets are closed, because
// committed changes must still reach the disk.
func (a *App) startHousekeeping() error {
	stop := background(a.housekeep)
	a.onStop("housekeeping", func() error {
		stop()
		if a.journal == nil {
			return nil
		}
		return a.journal.PrepareClose()
	})
	return nil
}

// The interval of the maintenance, and how many expired entries it removes from each shard at a
// time. That is 256,000 for all shards.
const (
	housekeepingInterval = 500 * time.Millisecond
	sweepLimit           = 1_000
)

// housekeep runs the regular maintenance until ctx ends.
func (a *App) housekeep(ctx context.Context) {
	tick := time.NewTicker(housekeepingInterval)
	defer tick.Stop()
	feed := a.watchdog()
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
				feed()
				continue
			}
			if a.journal != nil {
				a.journal.Tick()
			}
			if _, err := command.SweepAll(ctx, a.executor, sweepLimit); err != nil {
				a.log.Warn("could not remove expired entries, trying again", "error", err)
			}
			a.sample(time.Now())
			feed() // not reached if a step above hangs
		}
	}
}

// openSockets creates the sockets of all tenants. They close at the same time, because they share
// the locks.
func (a *App) openSockets() error {
	a.onStop("sockets", func() error {
		var closed sync.WaitGroup
		for _, s := range a.sockets {
			closed.Go(s.Close)
		}
		closed.Wait()
		return nil
	})
	all := tenant.NewQuota(int64(a.cfg.Limits.Connections))
	metrics := php.NewMetrics(a.registry)
	open := func(name, path string, file server.SocketPermissions) error {
		clients, err := a.openPresence(name)
		if err != nil {
			return err
		}
		s, err := php.Listen(php.Config{
			Path: path, File: file, Listener: a.inherited.take(path), Tenant: a.tenants.MustGet(name), Connections: all,
			UserAliases: a.cfg.Session.UserAliases,
			MaxFrame:    int(a.cfg.Limits.MaxFrame), Timeout: a.cfg.Limits.MessageTimeout, FirstLifetime: a.cfg.Session.InitialLifetime, Version: a.version, Log: a.log, Metrics: metrics,
			Status: func() (wire.Pairs, error) { return a.status(name) }, Pool: a.poolOf(name),
			Cluster: a.operable(), Presence: clients, Overview: a.overviewJSON,
		}, a.locker)
		if err != nil {
			return err
		}
		a.sockets = append(a.sockets, s)
		return nil
	}
	if err := open(config.DefaultTenant, a.cfg.Socket, a.socketFile()); err != nil {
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
		a.run("socket", s.Serve)
	}
	return nil
}

// connections returns how many connections all sockets have.
func (a *App) connections() (n int) {
	for _, s := range a.sockets {
		n += s.Connections()
	}
	return n
}

// ready returns nil while the daemon serves.
func (a *App) ready() error {
	switch {
	case a.stopping.Load():
		return locks.ErrStopping
	case !a.serving.Load():
		return php.ErrStarting
	}
	var err error
	if a.journal != nil {
		err = a.journal.Ready()
	}
	if err == nil && a.hosts != nil {
		err = a.hosts.engine.Ready()
	}
	if err == nil {
		err = a.roomFor("")
	}
	return err
}

// errMemoryFull is returned when new sessions are refused because of memory.limit.
var errMemoryFull = errors.New("memory is full, and new sessions are refused (memory.limit)")

// sessionSize is about how much memory a new session needs.
const sessionSize = 4 << 10

// roomFor returns an error if a tenant, or all of them, have no memory for a new session, even if
// the daemon evicts values.
func (a *App) roomFor(tenant string) error {
	s := a.statsOf(tenant)
	used := s.Bytes
	if a.cfg.Memory.Eviction != "noeviction" {
		used -= s.ValueBytes
	}
	switch {
	case s.Limit == 0 || used+sessionSize <= s.Limit:
		return nil
	case s.PerTenant:
		return errors.New("its memory is full, and its new sessions are refused (memory_limit)")
	}
	return errMemoryFull
}
