package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *syncBuffer) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(b)
}

func (o *syncBuffer) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// runCLI runs a command in-process.
func runCLI(args ...string) (code int, out, errOut string) {
	var o, e syncBuffer
	code = Run(args, strings.NewReader(""), &o, &e)
	return code, o.String(), e.String()
}

// assertFails checks a command's exit code, and that its standard error contains wantErr.
func assertFails(t *testing.T, code int, wantErr string, args ...string) {
	t.Helper()
	got, out, errOut := runCLI(args...)
	if got != code || !strings.Contains(errOut, wantErr) {
		t.Errorf("coatcheck %s: exit code %d, want %d, with %q on\nstdout: %s\nstderr: %s", strings.Join(args, " "), got, code, wantErr, out, errOut)
	}
}

func TestUsageErrors(t *testing.T) {
	for _, args := range [][]string{
		{"nonsense"},
		{"serve", "extra"},
		{"serve", "--no-such-flag"},
		{"serve", "--socket"},
		{"check-config", "a", "b"},
		{"ping", "extra"},
		{"status", "--timeout", "soon"},
	} {
		assertFails(t, exitUsage, "coatcheck: ", args...)
	}
}

func TestServe_ConfigErrorsIncludeSource(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	assertFails(t, exitFailed, "--log-level", "serve", "--socket", socket, "--log-level", "loud")
	assertFails(t, exitFailed, "--admin", "serve", "--socket", socket, "--admin", "0.0.0.0:8132")
	assertFails(t, exitFailed, "socket", "serve", "--socket", "/"+strings.Repeat("x", 200))
	assertFails(t, exitFailed, "missing.toml", "serve", "--socket", socket, "--config", filepath.Join(dir, "missing.toml"))
	t.Setenv("COATCHECK_LIMITS_CONNECTIONS", "none")
	assertFails(t, exitFailed, "COATCHECK_LIMITS_CONNECTIONS", "serve", "--socket", socket)
}

// slowWriter stands in for a log reader that takes seconds to resume.
type slowWriter struct{ syncBuffer }

func (w *slowWriter) Write(b []byte) (int, error) {
	if w.String() == "" {
		time.Sleep(2 * shutdownFlushTimeout)
	}
	return w.syncBuffer.Write(b)
}

func TestServe_WaitsForSlowLogToReportFailure(t *testing.T) {
	check.Slow(t)
	var log slowWriter
	args := []string{"serve", "--socket", filepath.Join(t.TempDir(), "s"), "--data", "/dev/null/data"}
	code := Run(args, strings.NewReader(""), &log, &log)
	_, reason, _ := strings.Cut(log.String(), "coatcheck: ")
	if code != exitFailed || !strings.Contains(reason, "/dev/null") || strings.Count(reason, "\n") != 1 {
		t.Errorf("exit code %d, want %d with the reason as the last line:\n%s", code, exitFailed, &log)
	}
}

func TestCheckConfig(t *testing.T) {
	path := filepath.Join(t.TempDir(), "coatcheck.toml")
	t.Setenv("COATCHECK_SOCKET", filepath.Join(t.TempDir(), "s"))
	for text, code := range map[string]int{
		"[limits]\nconnections = 5\n":                                exitOK,
		"[limits]\nconnections = 0\n":                                exitFailed,
		"resp = '127.0.0.1:6390'\nresp_password_file = '/missing'\n": exitFailed,
		"data = '/dev/null/data'\n":                                  exitFailed,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, out, errOut := runCLI("check-config", path); got != code || !strings.Contains(out+errOut, path+":") {
			t.Errorf("%q: exit code %d: %s%s", text, got, out, errOut)
		}
	}
}

// startServe runs serve in-process and waits until it is ready. It returns a channel that receives
// the exit code, and the log.
func startServe(t *testing.T, args ...string) (<-chan int, *syncBuffer) {
	t.Helper()
	exited, log := make(chan int, 1), &syncBuffer{}
	go func() { exited <- Run(append([]string{"serve"}, args...), strings.NewReader(""), log, log) }()
	for deadline := time.Now().Add(20 * time.Second); !strings.Contains(log.String(), "ready"); time.Sleep(time.Millisecond) {
		select {
		case code := <-exited:
			t.Fatalf("serve exited with %d: %s", code, log)
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("serve is not ready: %s", log)
		}
	}
	return exited, log
}

func TestServe_Lifecycle(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	exited, log := startServe(t, "--socket", socket, "--log-level", "info")

	if code, out, errOut := runCLI("ping", "--socket", socket); code != exitOK || out != "pong\n" || errOut != "" {
		t.Errorf("ping: %d, %q, %q", code, out, errOut)
	}
	code, out, errOut := runCLI("status", "--socket", socket)
	if code != exitOK || errOut != "" {
		t.Errorf("status: %d, %q", code, errOut)
	}
	for _, line := range []string{"sessions ", "locks ", "waiters ", "connections ", "uptime ", "version "} {
		if !strings.Contains(out, line) {
			t.Errorf("status does not have %q:\n%s", line, out)
		}
	}
	code, out, _ = runCLI("status", "--socket", socket, "--json")
	var status map[string]any
	if err := json.Unmarshal([]byte(out), &status); code != exitOK || err != nil || status["version"] != Version || status["locks"] != 0.0 {
		t.Errorf("status --json: %d, %v, %s", code, err, out)
	}
	assertFails(t, exitFailed, "in use", "serve", "--socket", socket)
	signalSelf(t, syscall.SIGHUP)
	eventually(t, "SIGHUP is logged", func() bool { return strings.Contains(log.String(), "nothing to reload") })
	signalSelf(t, syscall.SIGTERM)
	select {
	case code := <-exited:
		if code != exitOK || !strings.Contains(log.String(), "shutting down") {
			t.Errorf("serve exited with %d: %s", code, log)
		}
	case <-time.After(20 * time.Second):
		t.Fatalf("serve did not exit after SIGTERM: %s", log)
	}
	assertFails(t, exitUnreachable, "connection refused", "ping", "--socket", socket)
}
