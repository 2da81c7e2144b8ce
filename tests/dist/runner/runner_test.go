// Package runner tests tools/ci/test.sh and test-all.sh on small checkouts whose tests fail on purpose.
package runner

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const clusterTests = `package cluster

import "testing"

func TestBroken(t *testing.T)     { t.Run("subtest", func(t *testing.T) { t.Fail() }) }
func TestBrokenToo(t *testing.T)  { t.Fail() }
func TestLong(t *testing.T) {
	if testing.Short() {
		t.Skip()
	}
	t.Fail()
}
`

// The test lasts until its terminal has shown the progress, if it has one.
const distTests = `package dist

import (
	"os"
	"strings"
	"testing"
	"time"
)

func TestWorks(t *testing.T) {
	for path := os.Getenv("TYPESCRIPT"); path != ""; time.Sleep(10 * time.Millisecond) {
		if screen, _ := os.ReadFile(path); strings.Contains(string(screen), "running: dist") {
			return
		}
	}
}
`

func readScript(t *testing.T, name string) string {
	t.Helper()
	script, err := os.ReadFile("../../../tools/ci/" + name)
	check.Must(t, err)
	return string(script)
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		check.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		check.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o755))
	}
}

func newCheckout(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"go.mod":                        "module example\n",
		"tools/ci/test.sh":              readScript(t, "test.sh"),
		"tools/ci/fuzz.sh":              "#!/bin/sh\n",
		"tools/ci/portable.sh":          "#!/bin/sh\nexit 1\n",
		"tests/cluster/cluster_test.go": clusterTests,
		"tests/dist/dist_test.go":       distTests,
		"phpext-shim/test-region.sh":    "#!/bin/sh\nexit 1\n",
		// It kills the process that would report its result.
		"docker/test.sh": "#!/bin/sh\nkill -9 $(awk '/^PPid/ { print $2 }' /proc/$PPID/status)\n",
		// The line is as run-tests.php prints it.
		"phpext-shim/test.sh": "#!/bin/sh\necho 'FAIL A title [/tmp/tmp.x/kv_errors.phpt] '\n",
	})
	return dir
}

// run runs a line of sh in a directory, and returns its output and exit status.
func run(t *testing.T, dir, line string) (output string, status int) {
	t.Helper()
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TEST=", "CI=")
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestSummary_NamesEachFailure(t *testing.T) {
	for line, want := range map[string]struct {
		counts  string
		repeats []string
	}{
		"tools/ci/test.sh cluster extension dist portable docker fuzz fuzz": {"2 passed, 4 failed", []string{
			"cluster TEST=TestBroken", "cluster TEST=TestBrokenToo", "cluster",
			"extension TEST=kv_errors.phpt", "extension", "portable", "docker",
		}},
		"TEST=TestBroken tools/ci/test.sh cluster":    {"0 passed, 1 failed", []string{"cluster TEST=TestBroken", "cluster"}},
		"TEST=TestWorks tools/ci/test.sh dist":        {"1 passed, 0 failed", nil},
		"TEST=TestLong tools/ci/test.sh cluster":      {"0 passed, 1 failed", []string{"cluster"}}, // nothing ran
		"TEST=TestLong tools/ci/test.sh full/cluster": {"0 passed, 1 failed", []string{"full/cluster TEST=TestLong", "full/cluster"}},
	} {
		output, status := run(t, newCheckout(t), line)
		if !strings.HasSuffix(output, "suites: "+want.counts+", 0 skipped\n") || (status == 0) != (want.repeats == nil) {
			t.Errorf("%s: exit status %d, want %s:\n%s", line, status, want.counts, output)
		}
		for _, repeat := range want.repeats {
			if !strings.Contains(output, "    make test SUITE="+repeat+"\n") {
				t.Errorf("%s: the summary lacks %q:\n%s", line, repeat, output)
			}
		}
		if got := strings.Count(output, "    make test SUITE="); got != len(want.repeats) {
			t.Errorf("%s: the summary has %d commands, want %d:\n%s", line, got, len(want.repeats), output)
		}
	}
}

func TestProgress_AppearsOnTerminal(t *testing.T) {
	script := check.RequireProgram(t, "script")
	output, status := run(t, newCheckout(t), "TYPESCRIPT=$PWD/screen timeout 120 "+script+" -qefc 'tools/ci/test.sh dist fuzz' screen")
	if status != 0 || !regexp.MustCompile(`\[\d+:\d\d\] 0 of 2 suites finished; running: dist`).MatchString(output) {
		t.Errorf("exit status %d:\n%s", status, output)
	}
}
