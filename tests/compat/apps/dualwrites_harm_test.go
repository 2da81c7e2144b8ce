package apps

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// stagesOnOldStore serve from the old store. The first is the control.
var stagesOnOldStore = []stage{stageBefore, stageTrial, stageShadow}

// startLegacySite serves the pages in legacy/ from a built-in handler, with the guide's lines for a stage.
func startLegacySite(t *testing.T, store string, s stage) *site {
	path := "DIR/sessions"
	if store == "redis" {
		path = "unix://" + harness.StartRedis(t, "--unixsocketperm", "777")
	}
	legacy := startSite(t, siteConfig{
		app: "legacy", extension: true, workers: 3,
		ini:  []string{"session.save_handler=" + store, fmt.Sprintf("session.save_path=%q", path)},
		conf: []string{readDualWritesGuide(t).formatPool(store, s)},
	})
	harness.MkdirForWorkers(t, legacy.Path("sessions"))
	return legacy
}

func forEachStage(t *testing.T, stages []stage, test func(*testing.T, stage)) {
	check.Slow(t)
	t.Parallel()
	for _, s := range stages {
		t.Run(string(s), func(t *testing.T) { test(t, s) })
	}
}

func TestDualWrites_ExhaustedMemoryLeavesNoFileLocked(t *testing.T) {
	forEachStage(t, stagesOnOldStore, func(t *testing.T, s stage) {
		legacy := startLegacySite(t, "files", s)
		var browsers []*browser
		for i := range 50 {
			b := legacy.newBrowser()
			b.expectBody("/count.php?add", "1")
			if _, err := b.get(fmt.Sprint("/exhaust.php?seed=", i)); err == nil {
				t.Fatal("the page did not fail")
			}
			browsers = append(browsers, b)
		}
		legacy.pool.AwaitOutput(t, "Allowed memory size")
		harness.Eventually(t, harness.Timeout, "no session file is locked", func() (bool, string) {
			locked := countLockedFiles(t, legacy.Path("sessions"))
			return locked == 0, fmt.Sprint(locked, " files are locked")
		})
		for _, b := range browsers {
			b.expectBody("/count.php?add", "2")
		}
	})
}

func countLockedFiles(t *testing.T, dir string) (count int) {
	entries, err := os.ReadDir(dir)
	harness.Must(t, err)
	for _, entry := range entries {
		file, err := os.Open(filepath.Join(dir, entry.Name()))
		harness.Must(t, err)
		if syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) != nil {
			count++
		}
		harness.Must(t, file.Close())
	}
	return count
}

func TestDualWrites_ReadsEraseNoWriteWhileDaemonIsDown(t *testing.T) {
	forEachStage(t, stagesOnOldStore, func(t *testing.T, s stage) {
		const writes = 150
		legacy := startLegacySite(t, "redis", s)
		legacy.Stop()
		b := legacy.newBrowser()
		b.expectBody("/count.php?add", "1")
		for range writes - 1 {
			var requests sync.WaitGroup
			for _, path := range []string{"/count.php", "/count.php?add", "/count.php"} {
				requests.Go(func() {
					if _, err := b.get(path); err != nil {
						t.Error(err)
					}
				})
			}
			requests.Wait()
		}
		b.expectBody("/count.php", fmt.Sprint(writes))
	})
}

func TestDualWrites_OwnCallbacksStillExtendUnchangedSessions(t *testing.T) {
	forEachStage(t, stagesOnOldStore, func(t *testing.T, s stage) {
		startLegacySite(t, "files", s).newBrowser().expectBody("/callbacks.php", "extended")
	})
}

func TestDualWrites_PoolKeepsDirectoryThatApplicationSetsOnlyForFiles(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	guide := readDualWritesGuide(t)
	legacy := startLegacySite(t, "files", stageBefore)
	harness.MkdirForWorkers(t, filepath.Join(legacy.app, "var/sessions"))
	deploy := func(lines ...string) {
		dir := harness.NewDir(t)
		harness.MkdirForWorkers(t, filepath.Join(dir, "sessions"))
		legacy.config.conf = lines
		legacy.startPool(dir)
	}
	b := legacy.newBrowser()
	b.expectBody("/directory.php?add", "1")

	t.Log("without the guide's line, the visitor has no session")
	deploy(guide.formatPool("files", stageTrial))
	b.expectBody("/directory.php?add", "1")

	for i, s := range []stage{stageTrial, stageShadow, stageLive, stageAfter} {
		deploy(guide.formatPool("files", s), strings.Replace(guide.directoryPool, "/srv/shop", legacy.app, 1))
		b.expectBody("/directory.php?add", fmt.Sprint(i+2))
	}
}
