package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startDaemon starts a daemon on a data directory, and returns its socket.
func startDaemon(t *testing.T, data string) (socket string) {
	t.Helper()
	cfg := config.Default()
	cfg.Socket = filepath.Join(t.TempDir(), "s")
	cfg.Data = data
	a, err := app.Start(cfg, "test", newLogger(io.Discard, cfg))
	check.Must(t, err)
	t.Cleanup(func() { a.Stop() })
	return cfg.Socket
}

func mustSucceed(t *testing.T, args ...string) string {
	t.Helper()
	code, out, errOut := runCLI(args...)
	if code != exitOK {
		t.Fatalf("%q: exit code %d: %s", args, code, errOut)
	}
	return out
}

func TestBackup_RoundTripsLiveDataOnly(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	socket := startDaemon(t, data)
	mustSucceed(t, "kv", "set", "--socket", socket, "key", "value")
	c, err := client.Dial(t.Context(), socket, "test")
	check.Must(t, err)
	defer c.Close()
	for _, id := range []string{"kept", "destroyed"} {
		opened, err := c.Call(t.Context(), "session.open", wire.Fields("id", id))
		check.Must(t, err)
		token := opened.(map[string]any)["fencing_token"]
		_, err = c.Call(t.Context(), "session.commit", wire.Fields("id", id, "data", "secret of "+id, "ttl_ms", 3_600_000, "fencing_token", token))
		check.Must(t, err)
	}
	_, err = c.Call(t.Context(), "session.destroy", wire.Fields("id", "destroyed"))
	check.Must(t, err)
	file, restored := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "data")
	check.Must(t, os.Mkdir(restored, 0o700))
	mustSucceed(t, "backup", "--socket", socket, file)
	b, err := os.ReadFile(file)
	check.Must(t, err)
	if !strings.Contains(string(b), "secret of kept") || strings.Contains(string(b), "secret of destroyed") {
		t.Error("the backup must have the data of the live session only")
	}
	mustSucceed(t, "restore", "--data", restored, file)
	if got := mustSucceed(t, "kv", "get", "--socket", startDaemon(t, restored), "key"); strings.TrimSpace(got) != "value" {
		t.Errorf("restored %q", got)
	}
}

func TestBackup_KeepsFileIfSourceIsUnavailableOrEmpty(t *testing.T) {
	empty, data := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
	emptySocket, socket := startDaemon(t, empty), startDaemon(t, data)
	mustSucceed(t, "kv", "set", "--socket", socket, "key", "value")
	file := filepath.Join(t.TempDir(), "backup.tar")
	mustSucceed(t, "backup", "--socket", socket, file)
	good, err := os.ReadFile(file)
	check.Must(t, err)
	for source, c := range map[string]struct {
		code int
		want string
	}{
		"--socket=" + emptySocket:         {code: exitFailed, want: "--allow-empty"},
		"--socket=" + socket + ".missing": {code: exitUnreachable, want: ".missing"},
	} {
		assertFails(t, c.code, c.want, "backup", source, file)
		if got, err := os.ReadFile(file); err != nil || string(got) != string(good) {
			t.Errorf("%s replaced the backup: %v", source, err)
		}
		if code, _, _ := runCLI("backup", source, "-"); code != c.code {
			t.Errorf("%s to standard output: exit code %d", source, code)
		}
	}
	mustSucceed(t, "backup", "--socket", emptySocket, "--allow-empty", file)
}
