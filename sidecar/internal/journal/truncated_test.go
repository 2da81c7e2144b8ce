package journal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestTick_RecoversFromTruncatedFiles(t *testing.T) {
	for _, prefix := range []string{segmentPrefix, snapshotPrefix} {
		for name, truncate := range map[string]func(path string) error{
			"echo":     func(path string) error { return os.WriteFile(path, []byte("\n"), 0o600) },
			"truncate": func(path string) error { return os.Truncate(path, headerSize+5) },
		} {
			t.Run(prefix+name, func(t *testing.T) {
				cfg := Config{Dir: t.TempDir(), PersistValues: true}
				s, j := mustOpen(t, cfg)
				set(t, s, j, "in snapshot", "1")
				check.Must(t, j.Snapshot())
				set(t, s, j, "in segment", "2")
				tick(j)
				check.Must(t, truncate(filepath.Join(cfg.Dir, fileName(prefix, 2))))
				set(t, s, j, "meanwhile", "3")
				tick(j)
				crash(j)
				assertRecovered(t, cfg, "in snapshot", "1", "in segment", "2", "meanwhile", "3")
			})
		}
	}
}
