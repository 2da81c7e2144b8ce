package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/tests/check"
)

func TestBackup_RoundTripsStandaloneData(t *testing.T) {
	start := func(data string) (socket string) {
		cfg := config.Default()
		cfg.Socket = filepath.Join(t.TempDir(), "s")
		cfg.Data = data
		a, err := app.Start(cfg, "test", newLogger(io.Discard, cfg))
		check.Must(t, err)
		t.Cleanup(a.Stop)
		return cfg.Socket
	}
	mustRun := func(args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(args...)
		if code != exitOK {
			t.Fatalf("%q: exit code %d: %s", args, code, errOut)
		}
		return out
	}
	data := filepath.Join(t.TempDir(), "data")
	socket := start(data)
	mustRun("kv", "set", "--socket", socket, "key", "value")
	for _, source := range []string{"--socket=" + socket, "--data=" + data} {
		file, restored := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "data")
		check.Must(t, os.Mkdir(restored, 0o700))
		mustRun("backup", source, file)
		mustRun("restore", "--data", restored, file)
		if got := mustRun("kv", "get", "--socket", start(restored), "key"); strings.TrimSpace(got) != "value" {
			t.Errorf("%s: restored %q", source, got)
		}
	}
}
