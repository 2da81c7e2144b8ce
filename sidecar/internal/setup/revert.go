package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// revertAfter restores the previous state, and returns cause with what is true now.
func (h *host) revertAfter(ctx context.Context, cause error) error {
	if err := h.revert(ctx); err != nil {
		return fmt.Errorf("%w\nThe previous state is not restored yet: %w\nSee %s, and run this command again", cause, err, h.service().log)
	}
	return fmt.Errorf("%w\nThis host has its previous settings and data", cause)
}

// revert undoes an unfinished conversion of a host that is no member. It can be repeated.
func (h *host) revert(ctx context.Context) (err error) {
	if h.marker, err = marker.Read(h.cfg.Data); err != nil { // the daemon may have advanced it
		return err
	}
	if h.marker.Stage == marker.None || h.marker.Stage == marker.Joined { // the conversion has not begun
		return removeIfExists(h.previousFile())
	}
	attemptedRole := h.marker.Role()
	if err := h.checkRevertible(); err != nil {
		return err
	}
	if err := h.restoreFiles(); err != nil {
		return err
	}
	if err := removeIfExists(h.previousFile()); err != nil {
		return err
	}
	if err := h.restartInPreviousRole(ctx); err != nil {
		return err
	}
	if attemptedRole == config.RoleServer {
		if err := os.RemoveAll(filepath.Join(h.cfg.Data, resource.ClusterDir)); err != nil {
			return err
		}
	}
	if h.cfg.Cluster.Enabled() {
		h.marker = marker.Marker{Cluster: map[string]any{
			"role": h.cfg.Cluster.Role, "cluster_id": h.cfg.Cluster.ClusterID, "secret_file": h.cfg.Cluster.SecretFile, "servers": h.cfg.Cluster.Servers,
		}}
		return h.advance(marker.Joined)
	}
	h.marker = marker.Marker{}
	return errors.Join(removeIfExists(h.secretFile()), removeIfExists(marker.Path(h.cfg.Data)))
}

func (h *host) checkRevertible() error {
	switch {
	case h.marker.Stage == marker.Joining && exists(filepath.Join(h.cfg.Data, h.marker.Aside)):
		return fmt.Errorf("the daemon has moved only a part of its journal to %s", filepath.Join(h.cfg.Data, h.marker.Aside))
	case h.marker.Stage != marker.Initializing || !exists(filepath.Join(h.cfg.Data, resource.ClusterDir)):
		return nil
	}
	keys, err := h.loadKeys()
	if err != nil {
		return err
	}
	return journal.Preflight(h.cfg.Data, keys, false) // fails once the cluster exists
}

func (h *host) restoreFiles() error {
	if err := h.advance(marker.Reverting); err != nil {
		return err
	}
	if h.marker.Aside != "" {
		if err := journal.StageAside(h.cfg.Data, h.marker.Aside); err != nil {
			return err
		}
	}
	if err := h.load(); err != nil || h.cfg.Cluster.Role != h.marker.Role() {
		return err
	}
	previous, err := os.ReadFile(h.previousFile())
	if err != nil {
		return err
	}
	if err := h.writeConfig(h.ConfigFile, previous); err != nil {
		return err
	}
	return h.load()
}

func (h *host) restartInPreviousRole(ctx context.Context) error {
	role := h.cfg.Cluster.Role
	report, err := h.fetchStatus()
	if err == nil && roleOf(report) == role {
		return nil
	}
	if restart := h.service().restart; len(restart) > 0 {
		h.printf("Restarting the daemon with its previous settings.")
		return runDetached(restart...)
	}
	if err != nil && !errors.Is(err, errStarting) {
		h.printf("The daemon is not running. Start it with its previous settings.")
		return nil
	}
	h.printf("Restart the daemon again, with its previous settings. This command waits for it.")
	return poll(ctx, h.Wait, func() error {
		if !h.runsAs(role) {
			return errNotRestarted
		}
		return nil
	})
}
