//go:build kubernetes

// Package kubernetes tests the Helm chart; run it with `make test SUITE=kubernetes`.
//
// The control plane, the kubelets and the pods are real. If the host cannot run nodes, only the checks
// of the control plane remain, and in CI the suite fails.
package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	isolatedVariable = "COATCHECK_TEST_ISOLATED"
	// imagesVariable names the archive that images.sh has written. Set it to reuse one.
	imagesVariable = "COATCHECK_TEST_IMAGES"
	// noPodsVariable says why this host cannot run pods.
	noPodsVariable = "COATCHECK_TEST_NO_PODS"
)

// TestMain restarts itself in new namespaces, so that the tests can use fixed addresses, have no route
// out, and leave no process behind.
func TestMain(m *testing.M) {
	if os.Getenv(isolatedVariable) != "" {
		os.Exit(harness.Main(m))
	}
	if err := runIsolated(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runIsolated() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "coatcheck-pods.")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	before, err := describeHost()
	if err != nil {
		return err
	}
	images := cmp.Or(os.Getenv(imagesVariable), filepath.Join(dir, "images.tar"))
	obstacle, err := preparePods(ctx, images)
	if err != nil {
		return err
	}
	isolation := []string{"--net", "./isolate.sh"}
	if obstacle != "" {
		isolation = []string{"--net", "--pid", "--kill-child", "--mount-proc", "--"}
	}
	tests := newAttachedCommand(ctx, "unshare", append(isolation, os.Args...)...)
	tests.Env = append(os.Environ(), "TMPDIR="+dir, "NO_PROXY=*", "no_proxy=*",
		isolatedVariable+"=1", imagesVariable+"="+images, noPodsVariable+"="+obstacle)
	testErr := tests.Run()
	after, err := describeHost()
	if err == nil && after != before {
		err = fmt.Errorf("the host has changed from\n%s\nto\n%s", before, after)
	}
	return errors.Join(testErr, err)
}

// preparePods builds the images, or returns what keeps this host from running pods.
func preparePods(ctx context.Context, images string) (obstacle string, err error) {
	if output, err := exec.Command("unshare", "--net", "./isolate.sh", "true").CombinedOutput(); err != nil {
		return cmp.Or(string(output), err.Error()), nil
	}
	if _, err := os.Stat(images); err == nil {
		return "", nil
	}
	const statusSkipped = 77
	build := newAttachedCommand(ctx, "./images.sh", images)
	err = build.Run()
	switch {
	case build.ProcessState.ExitCode() == statusSkipped:
		return "the base images are unavailable", nil
	case err != nil:
		return "", fmt.Errorf("build the images: %w", err)
	}
	return "", nil
}

// The nightly job sees only the exit status, whereas a contributor reads the list of skipped tests.
func TestSuite_FailsInCIWithoutPods(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "catatonit"), "#!/bin/sh\nexit 1\n", 0o755) // makes isolate.sh fail
	for ci, wantStatus := range map[string]int{"": 0, "true": 1} {
		suite := exec.Command(os.Args[0], "-test.v", "-test.run=^TestPods_FollowGuide$")
		suite.Env = append(os.Environ(), "CI="+ci, "PATH="+dir+":"+os.Getenv("PATH"),
			isolatedVariable+"=", "COATCHECK_TEST_SKIPS=")
		output, err := suite.CombinedOutput()
		if suite.ProcessState.ExitCode() != wantStatus || !strings.Contains(string(output), "the pods were not run") {
			t.Errorf("with CI=%q, the suite ended with %v, want status %d and the reason:\n%s", ci, err, wantStatus, output)
		}
	}
}

// newAttachedCommand returns a command that shares our output, and can clean up if ctx is canceled.
func newAttachedCommand(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	return cmd
}

// describeHost lists the settings, firewall rules and cgroups that a node would change if it could.
func describeHost() (string, error) {
	output, err := exec.Command("bash", "-ec", `cd /proc/sys
		grep . vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/*} net/ipv4/{ip_forward,conf/all/route_localnet}
		nft --stateless list ruleset
		find /sys/fs/cgroup -ignore_readdir_race -name 'coatcheck-pods.*' -o -name kubepods`).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("read the host's settings: %w: %s", err, output)
	}
	return string(output), nil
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
