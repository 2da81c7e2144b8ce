package journal

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var firstSegment = fileName(segmentPrefix, 1)

func newPaddedDisk(t *testing.T, keys *Keys) (Config, *faultfs.FS) {
	t.Helper()
	cfg, disk := newFaultyDisk(t, t.TempDir())
	cfg.Fsync = Always
	cfg.Keys = keys
	return cfg, disk
}

// measurePadding returns the number of bytes that follow the records of the active segment.
func measurePadding(t *testing.T, j *Journal) int64 {
	t.Helper()
	info, err := j.seg.file.Stat()
	check.Must(t, err)
	return info.Size() - j.seg.size.Load()
}

// mixSectors returns every file that has either size, and each sector from either version.
func mixSectors(before, after []byte) (files [][]byte) {
	sizes := slices.Compact([]int{len(before), len(after)})
	size := slices.Max(sizes)
	before = slices.Concat(before, make([]byte, size-len(before)))
	after = slices.Concat(after, make([]byte, size-len(after)))
	mixes := [][]byte{before}
	for start := 0; start < size; start += faultfs.PageSize {
		end := min(start+faultfs.PageSize, size)
		if bytes.Equal(before[start:end], after[start:end]) {
			continue
		}
		for _, mix := range mixes {
			mixes = append(mixes, slices.Concat(mix[:start], after[start:end], mix[end:]))
		}
	}
	for _, mix := range mixes {
		for _, size := range sizes {
			files = append(files, mix[:size])
		}
	}
	return files
}

// checkSectorSubsets checks recovery with every subset of a file's unsynced sectors.
func (r *crashRun) checkSectorSubsets(name string) {
	durable := r.t.TempDir()
	check.Must(r.t, r.disk.Crash(durable, faultfs.LoseAll))
	before := readFile(r.t, filepath.Join(durable, name))
	after := readFile(r.t, filepath.Join(r.cfg.Dir, name))
	for i, contents := range mixSectors(before, after) {
		moment := fmt.Sprintf("write %d, %s, subset %d", r.written, name, i)
		r.checkRecovery(moment, r.durable, func(dir string) error {
			if err := os.CopyFS(dir, os.DirFS(durable)); err != nil {
				return err
			}
			return os.WriteFile(filepath.Join(dir, name), contents, 0o600)
		})
	}
}

// The history creates, overwrites and renews the padding, and seals one padded segment by rotation
// and another by recovery.
func TestPadding_SurvivesAnySubsetOfUnsyncedSectors(t *testing.T) {
	check.Slow(t)
	forEachKeyRing(t, func(t *testing.T, keys *Keys) {
		r := &crashRun{t: t, scratch: t.TempDir()}
		r.cfg, r.disk = newPaddedDisk(t, keys)
		crashBeforeSync := func(op faultfs.Op) error {
			if op.Kind == faultfs.Sync && strings.HasPrefix(op.Path, segmentPrefix) {
				r.checkSectorSubsets(op.Path)
			}
			return nil
		}
		r.open()
		r.disk.SetHook(crashBeforeSync)
		r.write()
		r.write()

		r.disk.SetHook(nil) // the filler has too many subsets
		incompressible := make([]byte, measurePadding(t, r.journal)-2*faultfs.PageSize)
		rand.NewChaCha8([32]byte{}).Read(incompressible)
		set(t, r.store, r.journal, "filler", string(incompressible))
		r.tick()
		r.disk.SetHook(crashBeforeSync)
		left := measurePadding(t, r.journal)
		r.write()
		if renewed := measurePadding(t, r.journal); left == 0 || renewed <= left {
			t.Errorf("the padding went from %d to %d bytes, want a renewal", left, renewed)
		}

		r.rotate()
		r.write()
		r.kill()
		r.open()
		r.checkCrashes("at the end")
		r.kill()
	})
}

// writePaddedSegment crashes after setting k to "first" and to "last". It returns the bounds of the
// last record.
func writePaddedSegment(t *testing.T, keys *Keys) (cfg Config, start, end int64) {
	t.Helper()
	cfg, _ = newPaddedDisk(t, keys)
	s, j := mustOpen(t, cfg)
	defer crash(j)
	set(t, s, j, "k", "first")
	start = j.seg.size.Load()
	set(t, s, j, "k", "last")
	if measurePadding(t, j) == 0 {
		t.Fatal("the segment has no padding")
	}
	cfg.FS = volatileFS{}
	return cfg, start, j.seg.size.Load()
}

func TestPadding_IsNeitherTornNorLost(t *testing.T) {
	scenarios := map[string]func(t *testing.T, cfg Config){
		"crash": func(*testing.T, Config) {},
		"missing watermark": func(t *testing.T, cfg Config) {
			check.Must(t, os.Remove(filepath.Join(cfg.Dir, watermarkName)))
		},
		"stale watermark": func(t *testing.T, cfg Config) {
			writeFile(t, filepath.Join(cfg.Dir, watermarkName), position{segment: 1, offset: headerSize}.encode())
		},
		"after the trailer": func(t *testing.T, cfg Config) {
			_, j := mustOpen(t, cfg)
			crash(j)
			check.Must(t, os.Truncate(filepath.Join(cfg.Dir, firstSegment), headerSize+paddingSize))
		},
	}
	forEachKeyRing(t, func(t *testing.T, keys *Keys) {
		for name, prepare := range scenarios {
			cfg, _, _ := writePaddedSegment(t, keys)
			prepare(t, cfg)
			report, err := Check(cfg.Dir, keys)
			check.Must(t, err)
			if report.Torn != nil || report.Corruption != nil {
				t.Errorf("%s: Check() = %+v", name, report)
			}
			files := mustListFiles(t, cfg.Dir)
			files.keys = keys
			if repair, _ := salvageInMemory(t, files); len(repair.Losses) > 0 {
				t.Errorf("%s: repair lost %+v", name, repair.Losses)
			}
			survivor, err := OpenSurvivor(cfg.Dir, keys)
			check.Must(t, err)
			s := store.New(store.Limits{})
			check.Must(t, survivor.Replay(s, nil))
			check.Must(t, survivor.Close())
			if got := get(s, "k"); got != "last" {
				t.Errorf("%s: the survivor has k = %s", name, got)
			}
		}
	})
}

func TestPadding_IsRemovedSilentlyBySealing(t *testing.T) {
	cfg, _, end := writePaddedSegment(t, nil)
	log, lines := check.NewLog()
	cfg, _ = newFaultyDisk(t, cfg.Dir)
	cfg.Fsync = Always
	cfg.Log = log
	s, j := mustOpen(t, cfg)
	defer crash(j)
	if strings.Contains(lines.String(), "WARN") {
		t.Errorf("startup logged a warning: %s", lines)
	}
	if got := j.status().segmentBytes; got != end {
		t.Errorf("compaction counts %d bytes, want %d", got, end)
	}
	set(t, s, j, "k", "next")
	_, err := j.rotate()
	check.Must(t, err)
	if size, _ := mustListFiles(t, cfg.Dir).sizes(); size >= paddingSize {
		t.Errorf("the segments still have %d bytes", size)
	}
}

func TestPadding_HidesNoLossOfSyncedRecord(t *testing.T) {
	forEachKeyRing(t, func(t *testing.T, keys *Keys) {
		cfg, start, end := writePaddedSegment(t, keys)
		path := filepath.Join(cfg.Dir, firstSegment)
		b := readFile(t, path)
		clear(b[start:])
		writeFile(t, path, b)
		err := openError(cfg)
		if corruption, ok := errors.AsType[*CorruptionError](err); !ok || corruption.Offset != start {
			t.Errorf("Open() = %v, want corruption at offset %d", err, start)
		}
		report, err := Repair(cfg.Dir, RepairOptions{Keys: keys})
		check.Must(t, err)
		want := []Loss{{File: path, Offset: start, Bytes: end - start}}
		if report == nil || !slices.Equal(report.Losses, want) {
			t.Errorf("Repair() = %+v, want the losses %+v", report, want)
		}
	})
}

func TestPadding_HidesNoTornWrite(t *testing.T) {
	cfg, _, end := writePaddedSegment(t, nil)
	path := filepath.Join(cfg.Dir, firstSegment)
	b := readFile(t, path)
	b[len(b)-1] = 1
	writeFile(t, path, b)
	report, err := Check(cfg.Dir, nil)
	check.Must(t, err)
	if report.Torn == nil || report.Torn.Offset != end {
		t.Errorf("Check() = %+v, want a torn write at offset %d", report, end)
	}
}

func TestPadding_CostsFullDiskNoWrite(t *testing.T) {
	scenarios := map[string]struct {
		freeBefore  int64 // when the free space is measured
		wantPadding bool
	}{
		"nearly full":      {freeBefore: minFreeForPadding - 1, wantPadding: false},
		"filled meanwhile": {freeBefore: minFreeForPadding, wantPadding: true},
	}
	for name, scenario := range scenarios {
		t.Run(name, func(t *testing.T) {
			cfg, disk := newPaddedDisk(t, nil)
			s, j := mustOpen(t, cfg)
			used := disk.Used()
			disk.SetCapacity(used + scenario.freeBefore)
			disk.SetHook(func(faultfs.Op) error {
				disk.SetCapacity(used + 1000)
				return nil
			})
			set(t, s, j, "k", "first")
			set(t, s, j, "k", "last")
			if got := measurePadding(t, j); (got > 0) != scenario.wantPadding {
				t.Errorf("the padding has %d bytes", got)
			}
			crash(j)
			assertRecovered(t, cfg, "k", "last")
		})
	}
}

func TestPadding_ReportsIOError(t *testing.T) {
	cfg, disk := newPaddedDisk(t, nil)
	s, j := mustOpen(t, cfg)
	disk.SetHook(func(faultfs.Op) error {
		disk.SetHook(nil)
		return syscall.EIO
	})
	s.Apply(setCommand("k", "retried"))
	if err := j.Commit(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Commit() = %v, want the injected error", err)
	}
	tickUntilWritable(t, j)
	crash(j)
	assertRecovered(t, cfg, "k", "retried")
}

func TestPreflight_RetriesIfPaddingIsRemoved(t *testing.T) {
	cfg, _, end := writePaddedSegment(t, nil)
	_, disk := newFaultyDisk(t, cfg.Dir)
	reads := 0
	disk.SetHook(func(op faultfs.Op) error {
		if op.Path != firstSegment {
			return nil
		}
		reads++
		if reads == 2 { // the first is the open
			return os.Truncate(filepath.Join(cfg.Dir, firstSegment), end)
		}
		return nil
	})
	d, err := openDirectoryOn(disk, cfg.Dir)
	check.Must(t, err)
	defer d.Close()
	check.Must(t, d.readLiveJournal(nil, func(files fileSet) error { return files.verifyUsable(nil) }))
}
