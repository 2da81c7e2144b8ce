package app

import (
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

func hasJournal(cfg config.Config) bool { return cfg.Data != "" && !cfg.Cluster.IsAgent() }

// fsyncPolicies maps the values of journal.fsync.
var fsyncPolicies = map[string]journal.Fsync{"everysec": journal.EverySec, "always": journal.Always, "no": journal.Never}

// createJournal creates the data directory and the journal. It does not open the journal.
func (b *backend) createJournal() error {
	if err := journal.MakeDir(b.cfg.Data); err != nil {
		return fmt.Errorf("data directory %s: %w", b.cfg.Data, err)
	}
	keys, err := loadKeys(b.cfg)
	if err != nil {
		return err
	}
	cfg := journal.Config{
		Dir:               b.cfg.Data,
		Fsync:             fsyncPolicies[b.cfg.Journal.Fsync],
		PersistValues:     b.cfg.Journal.Values,
		Keys:              keys,
		SnapshotThreshold: int64(b.cfg.Journal.SnapshotAfter),
		Log:               b.log,
		Metrics:           journal.NewMetrics(b.registry),
		Clock:             b.clock.Now,
		PersistedClock:    b.clock,
	}
	if b.node != nil {
		cfg.Cluster = b.node.Engine()
		cfg.Fsync = journal.Always // Raft assumes that a replica never forgets an entry or a vote
	}
	b.journal = journal.New(cfg, b.store)
	return nil
}

// loadKeys returns nil if the journal is not encrypted.
func loadKeys(cfg config.Config) (*journal.Keys, error) {
	if cfg.Journal.KeyFile == "" {
		return nil, nil
	}
	keys, err := journal.LoadKeys(cfg.Journal.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("journal.key_file: %w", err)
	}
	return keys, nil
}

func (b *backend) closeJournal() error {
	if b.journal == nil {
		return nil
	}
	return b.journal.Close()
}

// loadJournal replays the journal.
func (b *backend) loadJournal() error {
	if b.journal != nil {
		if err := b.journal.Open(); err != nil {
			return fmt.Errorf("data directory %s: %w", b.cfg.Data, err)
		}
	}
	b.markLoaded()
	return nil
}
