package app

import (
	"fmt"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/reporting"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// frontend runs the servers that clients connect to: the tenants' sockets, the Redis endpoints and
// the admin endpoint.
type frontend struct {
	*environment
	backend      *backend
	reporter     *reporting.Reporter
	redisMetrics *redis.Metrics // nil without a Redis endpoint

	inherited inheritedListeners // not yet claimed by a server
	sockets   []*native.Server
}

// openSockets listens on every tenant's socket. The servers share one locker, so they are closed
// concurrently.
func (f *frontend) openSockets() error {
	f.onStop("sockets", func() error {
		var closed sync.WaitGroup
		for _, s := range f.sockets {
			closed.Go(s.Close)
		}
		closed.Wait()
		return nil
	})
	// Another daemon can start as soon as a socket is closed.
	f.onStop("near cache readers", func() error {
		f.backend.nearCache.Revoke()
		return nil
	})
	connQuota := tenant.NewQuota(int64(f.cfg.Limits.Connections))
	metrics := native.NewMetrics(f.registry)
	unreadFiles := maxUnreadFiles(len(f.backend.tenants.All()))
	open := func(name, path string) error {
		livenessFile, err := f.backend.liveness.open(name)
		if err != nil {
			return err
		}
		s, err := native.Listen(native.Config{
			Path:           path,
			Permissions:    resource.SocketPermissions(f.cfg, name),
			Listener:       f.inherited.claim(path),
			Tenant:         f.backend.tenants.MustGet(name),
			Connections:    connQuota,
			UserAliases:    f.cfg.Session.UserAliases,
			Site:           f.siteOf(name),
			IsMainSocket:   name == config.DefaultTenant,
			MaxFrame:       int(f.cfg.Limits.MaxFrame),
			MessageTimeout: f.cfg.Limits.MessageTimeout,
			SlowWait:       f.cfg.Lock.SlowWait,
			Version:        f.version,
			Log:            f.log,
			Metrics:        metrics,
			Status:         f.reporter.Report,
			Survey:         f.backend.survey,
			StatusMayBlock: f.reporter.MayBlock(name),
			Batching:       f.backend.node != nil,
			Cluster:        f.backend.clusterAdmin(),
			Liveness:       livenessFile,
			NearCache:      f.backend.nearCache,
			MaxUnreadFiles: unreadFiles,
		}, f.backend.locker)
		if err != nil {
			return err
		}
		f.sockets = append(f.sockets, s)
		return nil
	}
	if err := open(config.DefaultTenant, f.cfg.Socket); err != nil {
		return err
	}
	for _, t := range f.cfg.Tenants {
		if t.Socket == "" {
			continue
		}
		if err := open(t.Name, t.Socket); err != nil {
			return fmt.Errorf("tenant %s: %w", t.Name, err)
		}
	}
	return nil
}

// siteOf returns nil for a tenant other than the default one, which has allowed_uids instead.
func (f *frontend) siteOf(tenant string) *session.Site {
	if tenant != config.DefaultTenant {
		return nil
	}
	return f.site
}

func (f *frontend) serveSockets() error {
	for _, s := range f.sockets {
		f.runComponent("socket", s.Serve)
	}
	return nil
}

// admitClients ends the startup phase, in which requests fail with native.ErrStarting.
func (f *frontend) admitClients() error {
	for _, s := range f.sockets {
		s.Ready()
	}
	return nil
}

// connections returns the number of open connections across all tenant sockets.
func (f *frontend) connections() (n int) {
	for _, s := range f.sockets {
		n += s.Connections()
	}
	return n
}

// clients returns the PHP clients of all tenant sockets.
func (f *frontend) clients() (all []status.Client) {
	for _, s := range f.sockets {
		all = append(all, s.Clients()...)
	}
	return all
}
