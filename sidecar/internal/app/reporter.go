package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/reporting"
)

// newReporter requires that the backend has been created.
func (f *frontend) newReporter() *reporting.Reporter {
	b := f.backend
	d := reporting.Daemon{
		Settings:    b.cfg,
		Version:     b.version,
		Started:     b.started,
		Log:         b.log,
		Metrics:     b.registry,
		Site:        b.site,
		Tenants:     b.tenants,
		Store:       b.store,
		Journal:     b.journal,
		SyncsWrites: fsyncPolicy(b.cfg) == journal.Always,
		Local:       b.local,
		Executor:    b.executor,
		NearCache:   b.nearCache,
		Locker:      b.locker,
		LockMetrics: b.lockMetrics,
		Redis:       f.redisMetrics,
		IsServing:   b.serving.Load,
		Ready:       b.ready,
		Survey:      b.survey,
		LastBackup:  b.lastBackup.Load,
		Connections: f.connections,
		Clients:     f.clients,
	}
	if b.node != nil {
		d.Node = b.node.Node
		d.Peers = b.node.peers
	}
	return reporting.New(d)
}
