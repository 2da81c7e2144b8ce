package journal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	testSessionTTL = 1000
	afterExpiry    = now + 2*testSessionTTL
	// idleDiskBytes is more than the files of a nearly empty store take, with the reserve.
	idleDiskBytes = 400 << 10
)

// writeSession commits an established session of 8 KiB, and waits for any maintenance that follows.
func writeSession(s *store.Store, j *Journal, n int) error {
	s.Apply(&command.SessionCommit{
		Header: command.Header{Now: now, Key: fmt.Append(nil, "session", n)},
		Value:  []byte(strings.Repeat("x", 8<<10)), TTLMillis: testSessionTTL, Protect: true,
	})
	defer j.background.wait()
	return j.Commit()
}

func expireSessions(t *testing.T, s *store.Store) {
	t.Helper()
	_, err := command.SweepAll(t.Context(), NewLocal(s, func() int64 { return afterExpiry }, nil), 1000)
	check.Must(t, err)
	stats := commandtest.Run(s.Apply, &command.GetStats{Header: command.Header{Now: now}}).Response
	if stats.Sessions != 0 {
		t.Fatalf("%d sessions remain", stats.Sessions)
	}
}

func TestCompaction_FollowsLiveDataWhileIdle(t *testing.T) {
	for _, restart := range []bool{false, true} {
		cfg, disk := newFaultyDisk(t, t.TempDir())
		s, j := mustOpen(t, cfg)
		set(t, s, j, "k", "1")
		for n := range 200 {
			check.Must(t, writeSession(s, j, n))
		}
		check.Must(t, j.Snapshot())
		expireSessions(t, s)
		if restart {
			check.Must(t, j.Close())
			s, j = mustOpen(t, cfg)
		}
		for range cleanupIntervalTicks {
			tick(j)
		}
		if used := disk.Used(); used > idleDiskBytes {
			t.Errorf("restart = %t: one value takes %d bytes", restart, used)
		}
		compacted := j.seg.number
		for range 2 * cleanupIntervalTicks {
			set(t, s, j, "k", "2")
			tick(j)
		}
		if j.seg.number != compacted {
			t.Errorf("restart = %t: snapshots continue although there is nothing to free", restart)
		}
		crash(j)
		assertRecovered(t, cfg, "k", "2")
	}
}

// Enabling encryption on a new installation takes such a snapshot.
func TestReserve_StaysSmallAfterSnapshotOfUnusedStore(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	disk.SetCapacity(16 << 20)
	s, j := mustOpen(t, cfg)
	defer crash(j)
	check.Must(t, j.Snapshot())
	if used := disk.Used(); used > idleDiskBytes {
		t.Errorf("an unused store takes %d bytes", used)
	}
	set(t, s, j, "k", "1")
	tick(j)
	if used := disk.Used(); used > idleDiskBytes {
		t.Errorf("one value takes %d bytes", used)
	}
}

// No tick occurs, as if the whole flood arrived within one.
func TestCompaction_PrecedesFullDisk(t *testing.T) {
	const capacity, liveSessions = 2 << 20, 64
	cfg, disk := newFaultyDisk(t, t.TempDir())
	disk.SetCapacity(capacity)
	s, j := mustOpen(t, cfg)
	defer crash(j)
	for n := range 3 * capacity / (8 << 10) {
		if err := writeSession(s, j, n%liveSessions); err != nil {
			t.Fatalf("write %d: %v", n, err)
		}
	}
}

func TestFullDisk_RecoversAfterExpiry(t *testing.T) {
	for _, restarts := range []int{0, 10} {
		cfg, disk := newFaultyDisk(t, t.TempDir())
		metrics := prometheus.NewRegistry()
		cfg.Metrics = NewMetrics(metrics)
		disk.SetCapacity(2 << 20)
		s, j := mustOpen(t, cfg)
		set(t, s, j, "k", "1")
		for n := 0; j.Ready() == nil; n++ {
			if writeSession(s, j, n) != nil {
				tick(j)
			}
		}
		disk.SetCapacity(disk.Used())
		for range restarts {
			crash(j)
			s, j = mustOpen(t, cfg)
			tick(j)
		}
		if err := j.Ready(); restarts == 0 && !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("Ready() = %v, want ENOSPC", err)
		}
		if free := check.Metric(t, metrics, "coatcheck_journal_disk_free_bytes"); free > 2*rotationBytes {
			t.Errorf("%d restarts: %v bytes are reported as free", restarts, free)
		}
		expireSessions(t, s)
		tickUntilWritable(t, j)
		for range cleanupIntervalTicks {
			tick(j)
		}
		set(t, s, j, "after", "1")
		if used := disk.Used(); used > idleDiskBytes {
			t.Errorf("%d restarts: two values take %d bytes", restarts, used)
		}
		if missing := check.Metric(t, metrics, "coatcheck_journal_reserve_missing_bytes"); missing != 0 {
			t.Errorf("%d restarts: the reserve lacks %v bytes", restarts, missing)
		}
		crash(j)
		assertRecovered(t, cfg, "k", "1", "after", "1")
	}
}

// The daemon is killed at each step of a compaction, and another process takes all free space.
func TestFullDisk_RecoversAfterInterruptedCompaction(t *testing.T) {
	for _, free := range []int64{0, 8 << 20} {
		cfg, disk := newFaultyDisk(t, t.TempDir())
		s, j := mustOpen(t, cfg)
		set(t, s, j, "k", "1")
		for n := range 70 {
			check.Must(t, writeSession(s, j, n))
		}
		tick(j)
		disk.SetCapacity(disk.Used() + free)
		interrupted := map[string]string{}
		disk.SetHook(func(op faultfs.Op) error {
			step := fmt.Sprintf("%d bytes free, step %d, %s", free, len(interrupted), op)
			interrupted[step] = copyDir(t, cfg.Dir)
			return nil
		})
		check.Must(t, j.Snapshot())
		disk.SetHook(nil)
		crash(j)
		for step, dir := range interrupted {
			t.Run(step, func(t *testing.T) { assertRecoversOnFullDisk(t, dir) })
		}
	}
}

func assertRecoversOnFullDisk(t *testing.T, dir string) {
	t.Helper()
	cfg, disk := newFaultyDisk(t, dir)
	disk.SetCapacity(disk.Used())
	s, j := mustOpen(t, cfg)
	expireSessions(t, s)
	tickUntilWritable(t, j)
	set(t, s, j, "after", "1")
	crash(j)
	assertRecovered(t, cfg, "k", "1", "after", "1")
}

func TestFullDisk_CompactionLeavesHardLinksIntact(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	defer crash(j)
	for n := range 70 {
		check.Must(t, writeSession(s, j, n))
	}
	check.Must(t, j.Snapshot())
	link := filepath.Join(t.TempDir(), "backup")
	check.Must(t, os.Link(filepath.Join(cfg.Dir, fileName(snapshotPrefix, j.seg.number)), link))
	before, err := os.ReadFile(link)
	check.Must(t, err)
	set(t, s, j, "k", "1")
	disk.SetCapacity(disk.Used())
	check.Must(t, j.Snapshot())
	after, err := os.ReadFile(link)
	check.Must(t, err)
	if !bytes.Equal(before, after) {
		t.Errorf("the linked snapshot has changed from %d to %d bytes", len(before), len(after))
	}
}

// Another process takes all free space. The snapshot supersedes the record that did not fit.
func TestFullDisk_CompactsIntoReserve(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	for n := range 100 {
		check.Must(t, writeSession(s, j, n%50))
	}
	tick(j)
	disk.SetCapacity(disk.Used())
	s.Apply(setCommand("pending", "1"))
	if err := j.Commit(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Commit() = %v, want ENOSPC", err)
	}
	tick(j)
	check.Must(t, errors.Join(j.Ready(), j.Commit()))
	afterPowerFailure := t.TempDir()
	check.Must(t, disk.Crash(afterPowerFailure, faultfs.LoseAll))
	crash(j)
	assertRecovered(t, Config{Dir: afterPowerFailure}, "pending", "1")
}

// A replica needs room for the log entries that remove expired sessions.
func TestFullDisk_ReplicaGivesUpReserveOfExpiredSessions(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	var elapsed atomic.Int64
	cfg.Cluster, cfg.Clock = emptyClusterLog{}, func() int64 { return now + elapsed.Load() }
	s, j := mustOpen(t, cfg)
	defer crash(j)
	for n := range 50 {
		check.Must(t, writeSession(s, j, n))
	}
	check.Must(t, j.Snapshot())
	disk.SetCapacity(disk.Used())
	j.Append(bytes.Repeat([]byte{0x80}, 1000))
	for range 3 {
		tick(j)
	}
	if err := j.Ready(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Ready() = %v, want ENOSPC while the sessions are live", err)
	}
	elapsed.Store(2 * testSessionTTL)
	tickUntilWritable(t, j)
}

// A restarted replica's store is empty until a leader has committed its log again.
func TestReserve_CoversUnappliedLog(t *testing.T) {
	const records, recordBytes = 256, 8 << 10
	cfg, disk := newFaultyDisk(t, t.TempDir())
	cfg.Cluster, cfg.Clock = emptyClusterLog{}, func() int64 { return now }
	_, j := mustOpen(t, cfg)
	for range records {
		j.Append(bytes.Repeat([]byte{0x80}, recordBytes))
	}
	check.Must(t, j.Commit())
	crash(j)

	cfg.Cluster = &unappliedClusterLog{}
	s, j := mustOpen(t, cfg)
	defer crash(j)
	set(t, s, j, "k", "1")
	tick(j)
	if j.compactor.snapshotBytes != 0 {
		t.Error("a snapshot was taken although it could free nothing")
	}
	disk.SetCapacity(disk.Used())
	check.Must(t, j.Snapshot())
	if size := j.compactor.snapshotBytes; size < records*recordBytes {
		t.Errorf("the snapshot has %d bytes, which is less than the log", size)
	}
	if factor := j.compactor.sizeFactor; factor != 1 {
		t.Errorf("the log has raised the store's estimate %.1f times", factor)
	}
}

// unappliedClusterLog retains every record that it has restored.
type unappliedClusterLog struct {
	nopClusterLog
	records [][]byte
}

func (l *unappliedClusterLog) Restore(record []byte) error {
	l.records = append(l.records, bytes.Clone(record))
	return nil
}

func (l *unappliedClusterLog) Snapshot() func(func([]byte)) {
	return func(emit func([]byte)) {
		for _, record := range l.records {
			emit(record)
		}
	}
}

func (l *unappliedClusterLog) EstimateUnappliedSize() (size int64) {
	for _, record := range l.records {
		size += int64(maxFrameHeaderSize + len(record))
	}
	return size
}

type emptyClusterLog struct{ nopClusterLog }

func (emptyClusterLog) Snapshot() func(func([]byte)) { return func(func([]byte)) {} }
