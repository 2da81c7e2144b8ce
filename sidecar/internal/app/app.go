// Package app assembles the daemon from its components and manages their lifecycle. Each startup
// step may register a stop hook, and Stop runs the hooks in reverse order. Multiple apps can run in
// one process.
//
// The backend executes commands, the frontend serves clients, and the housekeeper runs in the background.
package app

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// App is a running daemon.
type App struct {
	*environment
	backend *backend
}

// environment is what all components of one daemon share.
type environment struct {
	*lifecycle
	cfg      config.Config
	version  string
	log      *slog.Logger
	started  time.Time
	registry *prometheus.Registry
	site     *session.Site
	marker   marker.Marker // as of the start
}

// Start starts a daemon, which the caller must Stop. If a step fails, Start rolls back the earlier
// steps and returns the error.
func Start(cfg config.Config, version string, log *slog.Logger) (*App, error) {
	setup, err := resource.ReadMarker(cfg)
	if err != nil {
		return nil, err
	}
	if err := continueJoin(&cfg, &setup, log); err != nil {
		return nil, fmt.Errorf("move the data in %s aside: %w", cfg.Data, err)
	}
	if cfg.Memory.Limit == config.Auto {
		limit, err := AutoMemoryLimit(cfg, log)
		if err != nil {
			return nil, err
		}
		cfg.Memory.Limit = limit
	}
	env := &environment{
		lifecycle: newLifecycle(),
		cfg:       cfg,
		marker:    setup,
		version:   version,
		log:       log,
		started:   time.Now(),
		registry:  prometheus.NewRegistry(),
		site:      session.NewSite(cfg.SiteUser, cfg.Session.UserAliases),
	}
	a := &App{environment: env, backend: newBackend(env)}
	warnIfMemoryOvercommitted(cfg, log, a.backend.tenants.All())
	warnIfFileLimitTooLow(cfg, log)
	if err := a.startComponents(); err != nil {
		return nil, errors.Join(err, a.Stop())
	}
	a.serving.Store(true)
	// A cluster node does not wait until it is ready, because the other nodes and the bootstrap may
	// come later.
	log.Info("ready", "version", version, "socket", cfg.Socket, "resp", cfg.RESP.String(), "admin", cfg.Admin.String())
	notifySystemd(log, daemon.SdNotifyReady)
	return a, nil
}

// startComponents defines the order of startup, and thereby of shutdown.
func (a *App) startComponents() error {
	back := a.backend
	front := &frontend{environment: a.environment, backend: back}
	if err := front.inheritListeners(); err != nil {
		return err
	}
	if err := back.create(); err != nil {
		return err
	}
	if len(a.cfg.RedisEndpoints()) > 0 {
		front.redisMetrics = redis.NewMetrics(a.registry)
	}
	front.reporter = front.newReporter()
	housekeeping := &housekeeper{environment: a.environment, backend: back, frontend: front, reporter: front.reporter}
	metrics := &daemonMetrics{backend: back, frontend: front}
	a.registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector(metrics.collect),
	)
	relaxTimers()
	steps := []func() error{
		back.startGCTuner,
		front.openSockets,
		housekeeping.start,
		// These serve during the replay, so that clients and probes learn that the daemon is starting.
		front.startAdmin,
		front.serveSockets,
		back.loadJournal,
		front.admitClients,
		back.adoptLocks,
		front.startRedis,
		front.rejectUnusedListeners,
		back.startClusterNode,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// Failed returns a channel that receives fatal component errors. The caller should then call Stop.
func (a *App) Failed() <-chan error { return a.failed }

// Stop shuts the daemon down and is idempotent. Client sockets close late and concurrently to
// minimize downtime during a restart. It logs all errors, and returns those that mean that changes
// were lost.
func (a *App) Stop() error {
	a.stopping.Store(true)
	notifySystemd(a.log, daemon.SdNotifyStopping)
	return a.runStopHooks(a.log)
}

// Reload reloads the cluster's secrets and certificates. On failure it logs the error and retains
// the previous ones.
func (a *App) Reload() {
	if a.backend.node == nil {
		a.log.Info("nothing to reload: only cluster secrets and certificates are reloadable")
		return
	}
	if _, err := a.backend.node.Reload(); err != nil {
		a.log.Error("failed to reload secrets and certificates; keeping the previous ones", "error", err)
	}
}
