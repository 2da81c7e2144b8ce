package app

import (
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
)

// livenessFiles tracks which lock holders are alive across restarts.
type livenessFiles struct {
	*environment
	byTenant map[string]*liveness.File // empty unless resource.LocksSurviveRestart
}

// isHolderAlive reports whether the holder of a lock granted before a restart is still alive. known
// is false if that cannot be determined.
func (l *livenessFiles) isHolderAlive(tenant string, h *command.Holder) (alive, known bool) {
	f := l.byTenant[tenant]
	if f == nil {
		return false, false
	}
	// A node cannot tell its own earlier boot from a running clone of its disk, so it leaves the
	// locks of both to their leases. All holders in a standalone daemon's store were its own clients.
	if l.cfg.Cluster.Enabled() && h.Client.LivenessScope != f.Scope() {
		return false, false
	}
	return f.IsAlive(h.Client.LivenessID, h.Client.PID)
}

// open opens the file that tracks a tenant's lock holders across restarts, or returns
// nil if there is no need for one.
func (l *livenessFiles) open(tenant string) (*liveness.File, error) {
	if !resource.LocksSurviveRestart(l.cfg) {
		return nil, nil
	}
	location := "an agent needs a data directory or a writable socket directory"
	if l.cfg.Data != "" {
		location = "data directory"
	}
	// An agent has no journal that creates the directory. Its check reads every file, so it runs once.
	if isFirst := len(l.byTenant) == 0; isFirst && l.cfg.Data != "" {
		if err := journal.MakeDir(l.cfg.Data); err != nil {
			return nil, fmt.Errorf("data directory %s: %w", l.cfg.Data, err)
		}
	}
	f, err := liveness.Open(resource.LivenessPath(l.cfg, tenant))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	l.byTenant[tenant] = f
	l.onStop("liveness file", f.Close)
	return f, nil
}
