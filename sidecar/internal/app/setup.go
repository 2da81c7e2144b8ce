package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// This file is the daemon's part in `coatcheck cluster init` and `join`.

// continueJoin moves the journal of a joining host aside. If state has been stored since the command
// counted it, the daemon stays standalone instead, and the command restores its settings.
func continueJoin(cfg *config.Config, m *marker.Marker, log *slog.Logger) error {
	if m.Stage != marker.Joining || cfg.Cluster.Role != m.Role() {
		return nil
	}
	if err := journal.CheckUnlocked(cfg.Data); err != nil {
		return err
	}
	_, err := os.Lstat(filepath.Join(cfg.Data, m.Aside))
	if hasBegun := err == nil; !hasBegun && !m.Discard {
		keys, err := resource.LoadKeys(*cfg)
		if err != nil {
			return err
		}
		if m.Kept, err = journal.CountState(cfg.Data, keys); err != nil {
			return err
		}
	}
	if !m.Kept.IsZero() {
		log.Error("staying standalone, because joining would abandon data; run coatcheck cluster join again", "data", m.Kept.String())
		cfg.Cluster = config.Default().Cluster
		return m.Write(cfg.Data)
	}
	if err := journal.MoveAside(cfg.Data, m.Aside); err != nil {
		return err
	}
	log.Info("moved the journal aside to join a cluster", "directory", filepath.Join(cfg.Data, m.Aside))
	m.Stage = marker.Connecting
	return m.Write(cfg.Data)
}

// initReminder explains the errors of a server whose bootstrap `coatcheck cluster init` has yet to request.
type initReminder struct{ *clusterNode }

// Do implements command.Executor.
func (r initReminder) Do(ctx context.Context, c command.Command) (command.Result, error) {
	result, err := r.Executor.Do(ctx, c)
	if errors.Is(err, command.ErrUnavailable) {
		err = r.explain(err)
	}
	return result, err
}

// explain adds the remedy to an error that an interrupted `coatcheck cluster init` has caused.
func (n *clusterNode) explain(err error) error {
	if err == nil || !n.isInitializing || n.Engine().LocalState().ClusterUUID != "" {
		return err
	}
	return interruptedInitError{cause: err, address: n.cfg.Advertise.Address}
}

// interruptedInitError hides the message of its cause, which is about a quorum or a manual bootstrap.
type interruptedInitError struct {
	cause   error
	address string
}

func (e interruptedInitError) Error() string {
	return fmt.Sprintf(`the setup of the cluster was interrupted; run "sudo coatcheck cluster init %s" again`, e.address)
}

func (e interruptedInitError) Unwrap() error { return e.cause }

// CheckReady is like cluster.Node.CheckReady.
func (n *clusterNode) CheckReady() error { return n.explain(n.Node.CheckReady()) }

// ProfileOf returns the part of a profile that follows from the settings. Its memory limit is negative if
// that is automatic.
func ProfileOf(cfg config.Config) survey.Profile {
	p := survey.Profile{
		SiteUser:    cfg.SiteUser,
		Aliases:     cfg.Session.UserAliases,
		Tenants:     map[string]survey.Tenant{config.DefaultTenant: {}},
		MaxFrame:    int64(cfg.Limits.MaxFrame),
		MaxReply:    int64(cfg.Redis.MaxReply),
		Eviction:    cfg.Memory.Eviction,
		MemoryLimit: int64(cfg.Memory.Limit),
		IsEncrypted: cfg.Journal.KeyFile != "",
	}
	for _, t := range cfg.Tenants {
		p.Tenants[t.Name] = survey.Tenant{MemoryLimit: int64(t.MemoryLimit), Group: t.Group}
	}
	return p
}

func (b *backend) describeProfile() *survey.Profile {
	p := ProfileOf(b.cfg)
	p.Version = b.version
	p.MemoryBytes = b.store.Size()
	p.JoinedAt = b.marker.JoinedAt
	return &p
}
