// Package resource derives from the settings what a daemon uses on its host: its addresses, files and secrets.
// The daemon and its preflight check share it, so that they cannot disagree.
package resource

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// HasJournal reports whether the daemon persists a store.
func HasJournal(cfg config.Config) bool { return cfg.Data != "" && !cfg.Cluster.IsAgent() }

// LoadKeys returns nil if the journal is not encrypted.
func LoadKeys(cfg config.Config) (*journal.Keys, error) {
	if cfg.Journal.KeyFile == "" {
		return nil, nil
	}
	keys, err := journal.LoadKeys(cfg.Journal.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("journal.key_file: %w", err)
	}
	return keys, nil
}

// LocksSurviveRestart is false only for a standalone daemon without a data directory.
func LocksSurviveRestart(cfg config.Config) bool { return cfg.Data != "" || cfg.Cluster.IsAgent() }

// LivenessPath returns the path of a tenant's file. Without a data directory it is next to the main
// socket, whose directory is shared with the clients and so outlives the daemon's container.
func LivenessPath(cfg config.Config, tenant string) string {
	if cfg.Data == "" {
		return cfg.Socket + ".liveness-" + tenant
	}
	return filepath.Join(cfg.Data, "liveness-"+tenant)
}

// ReadRedisPassword reads the password file of e. The error names the setting.
func ReadRedisPassword(e config.RedisEndpoint) (*redis.Password, error) {
	password, err := redis.ReadPassword(e.PasswordFile)
	if err != nil {
		return nil, fmt.Errorf("%s_password_file: %w", e.Setting, err)
	}
	return password, nil
}

// ErrSettingsLost is returned for a node of a cluster that is about to start as a standalone daemon. It
// would serve empty sessions, and grant the cluster's locks a second time.
var ErrSettingsLost = errors.New("this host has joined a cluster, but its [cluster] settings are missing")

// ReadMarker returns the marker of the data directory. The error wraps ErrSettingsLost if it forbids cfg.
func ReadMarker(cfg config.Config) (marker.Marker, error) {
	m, err := marker.Read(cfg.Data)
	if err != nil || cfg.Cluster.Enabled() || !m.ForbidsStandalone() {
		return m, err
	}
	leave := fmt.Sprintf("empty %s and delete %v", cfg.Data, m.Cluster["secret_file"])
	if m.Role() == config.RoleServer {
		leave = fmt.Sprintf(`run "coatcheck cluster remove %v" on another node, %s`, m.Cluster["name"], leave)
	}
	return m, fmt.Errorf("%w: copy them back from %s. To leave the cluster instead, %s", ErrSettingsLost, marker.Path(cfg.Data), leave)
}
