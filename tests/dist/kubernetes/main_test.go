//go:build kubernetes

// Package kubernetes tests the Helm chart; run it with `make test SUITE=kubernetes`.
//
// Helm, etcd, the API server, the scheduler and the controllers are real. There is no kubelet, so
// pods are scheduled but never started.
package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const isolatedVariable = "COATCHECK_TEST_ISOLATED"

// TestMain restarts itself in new network and PID namespaces, so that the tests can use fixed
// addresses and no process outlives them.
func TestMain(m *testing.M) {
	if os.Getenv(isolatedVariable) != "" {
		os.Exit(harness.Main(m))
	}
	unshare, err := exec.LookPath("unshare")
	if err == nil {
		args := append([]string{"unshare", "--net", "--pid", "--kill-child", "--mount-proc", "--"}, os.Args...)
		err = syscall.Exec(unshare, args, append(os.Environ(), isolatedVariable+"=1"))
	}
	fmt.Fprintln(os.Stderr, "create namespaces:", err)
	os.Exit(1)
}

// toolPath returns the path of a program that `tools/dev/install.sh kubernetes` installs.
func toolPath(name string) string { return filepath.Join(harness.Root, "bin/kubernetes", name) }

func chartPath() string { return filepath.Join(harness.Root, "docker/helm/coatcheck") }

// mustRun runs a command and returns its combined output.
func mustRun(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func writeFile(t *testing.T, path, content string, mode os.FileMode) {
	t.Helper()
	harness.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	harness.Must(t, os.WriteFile(path, []byte(content), mode))
	harness.Must(t, os.Chmod(path, mode))
}

// await is harness.Eventually with a longer interval and timeout, to suit the control plane.
func await(t *testing.T, what string, condition func() (ok bool, state string)) {
	t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	harness.Eventually(t, 3*harness.Timeout, what, func() (bool, string) {
		<-tick.C
		return condition()
	})
	t.Log(what)
}
