package app

import (
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
)

// fsyncPolicies maps the values of journal.fsync.
var fsyncPolicies = map[string]journal.Fsync{
	"state": journal.State, "everysec": journal.EverySec, "always": journal.Always, "no": journal.Never,
}

func fsyncPolicy(cfg config.Config) journal.Fsync {
	if cfg.Cluster.IsServer() {
		return journal.Always // Raft assumes that a replica never forgets an entry or a vote
	}
	return fsyncPolicies[cfg.Journal.Fsync]
}

// createJournal creates the data directory and the journal. It does not open the journal.
func (b *backend) createJournal() error {
	if err := journal.MakeDir(b.cfg.Data); err != nil {
		return fmt.Errorf("data directory %s: %w", b.cfg.Data, err)
	}
	keys, err := resource.LoadKeys(b.cfg)
	if err != nil {
		return err
	}
	cfg := journal.Config{
		Dir:               b.cfg.Data,
		Fsync:             fsyncPolicy(b.cfg),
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
	}
	b.journal = journal.New(cfg, b.store)
	return nil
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
	if b.cfg.Data == "" {
		b.logMissingDataDir()
	}
	if b.cfg.Cluster.IsServer() {
		quarantined, err := b.journal.HasQuarantine()
		if err != nil {
			return fmt.Errorf("data directory %s: %w", b.cfg.Data, err)
		}
		if quarantined {
			b.node.Engine().MarkQuarantined()
		}
	}
	if b.node == nil { // a cluster's leaders do this themselves
		for shard := range command.Shards {
			b.store.BeginServing(shard, b.clock.Now())
		}
	}
	b.markLoaded()
	return nil
}

func (b *backend) logMissingDataDir() {
	if b.cfg.Cluster.IsAgent() {
		b.log.Info("no data directory is set; an agent needs none, because the servers store the data")
		return
	}
	b.log.Warn("no data directory is set, so a restart loses all sessions, locks and values; set data, or pass --data")
}

// maxDiskStall is the PHP client's timeout. After a longer write or fsync, requests have failed.
const maxDiskStall = 5 * time.Second

// checkJournal returns an error if the journal cannot accept writes. It never waits for the disk.
func (b *backend) checkJournal() error {
	if b.journal.Stall() > maxDiskStall {
		return fmt.Errorf("the disk of %s has not responded for over %v", b.cfg.Data, maxDiskStall)
	}
	return b.journal.Ready()
}
