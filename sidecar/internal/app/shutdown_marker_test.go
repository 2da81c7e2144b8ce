package app

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestShutdownMarker_DetectsUncleanShutdown(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run")
	restart := func(scenario, bootID string, want bool) *shutdownMarker {
		t.Helper()
		m := &shutdownMarker{path: path, bootID: bootID}
		if unclean, err := m.markStarted(); err != nil || unclean != want {
			t.Fatalf("%s: markStarted() = %t, %v; want %t", scenario, unclean, err, want)
		}
		return m
	}
	restart("first run", "boot1", false)
	m := restart("process crash", "boot1", false)
	check.Must(t, m.markStopped())
	restart("clean reboot", "boot2", false)
	m = restart("power failure", "boot3", true)
	check.Must(t, m.markStopped())
	m = restart("shutdown during recovery", "boot3", true)
	check.Must(t, m.markRecovered())
	restart("process crash after recovery", "boot3", false)
	check.Must(t, os.WriteFile(path, []byte("garbage"), 0o600))
	restart("corrupt marker", "boot3", true)
	check.Must(t, os.Remove(path))
	restart("first run without a boot ID", "", false)
	restart("crash without a boot ID", "", true)
}

func TestShutdownMarker_ReturnsErrors(t *testing.T) {
	dir := t.TempDir()
	unreadable := &shutdownMarker{path: dir}
	if _, err := unreadable.markStarted(); err == nil {
		t.Error("markStarted() ignored a read error")
	}
	m := &shutdownMarker{path: filepath.Join(dir, "run")}
	_, err := m.markStarted()
	check.Must(t, err)
	check.Must(t, os.RemoveAll(dir))
	if m.markStopped() == nil {
		t.Error("markStopped() ignored a write error")
	}
	if _, err := m.markStarted(); err == nil {
		t.Error("markStarted() ignored a write error")
	}
}
