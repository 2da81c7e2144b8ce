// Package releases tests that what a release has stored opens whole in every later one, and that the
// previous release works beside today's code.
//
// testdata has a folder of samples for each release, written by that release and never changed. Each
// sample is an archive, with a JSON file of what the release itself read from it. `make samples` adds
// a folder.
package releases

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// The alias lets any user open the sessions. Only the journal's key is added to these settings.
const (
	serverSettings     = "resp = 'unix:DIR/resp'\nsocket_mode = '0666'\nsession.user_aliases = ['*=site']\n"
	standaloneSettings = "data = 'DIR/data'\n" + serverSettings
)

// lifetimeMillis is 50 years, because a backup holds Unix times.
const lifetimeMillis int64 = 50 * yearMillis

const yearMillis = 365 * 24 * 3600 * 1000

// folder is the path of one release's samples.
type folder string

func (f folder) path(name string) string { return filepath.Join(string(f), name) }

// forEachRelease runs a parallel subtest on each folder.
func forEachRelease(t *testing.T, test func(t *testing.T, f folder)) {
	t.Helper()
	harness.SkipAgentRun(t, "the samples are data directories")
	t.Parallel()
	for _, path := range listFolders(t) {
		t.Run(filepath.Base(path), func(t *testing.T) { test(t, folder(path)) })
	}
}

func listFolders(t *testing.T) []string {
	t.Helper()
	folders, err := filepath.Glob(filepath.Join(harness.Root, "tests/compat/releases/testdata/[0-9]*"))
	if err != nil || len(folders) == 0 {
		t.Fatalf("no samples: %v", err)
	}
	return folders
}

// slowUnlessLast keeps a costly test from lengthening the quick tier with each release.
func (f folder) slowUnlessLast(t *testing.T) {
	t.Helper()
	folders := listFolders(t)
	if string(f) != folders[len(folders)-1] {
		check.Slow(t)
	}
}

// pack stores files of dir as a sample.
func (f folder) pack(t *testing.T, name, dir string, files ...string) {
	t.Helper()
	args := []string{"-czf", f.path(name + ".tar.gz"), "--owner=0", "--group=0", "--exclude=RESERVE", "-C", dir}
	mustRun(t, exec.Command("tar", append(args, files...)...))
}

func (f folder) unpack(t *testing.T, name, dir string) {
	t.Helper()
	mustRun(t, exec.Command("tar", "-xzf", f.path(name+".tar.gz"), "--no-same-owner", "-C", dir))
}

func (f folder) writeJSON(t *testing.T, name string, v any) {
	t.Helper()
	text, err := json.MarshalIndent(v, "", "\t")
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(f.path(name+".json"), append(text, '\n'), 0o644))
}

func (f folder) readJSON(t *testing.T, name string, v any) {
	t.Helper()
	text, err := os.ReadFile(f.path(name + ".json"))
	harness.Must(t, err)
	harness.Must(t, json.Unmarshal(text, v))
}

func mustRun(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

// runCLI runs a command of a release in the daemon's directory.
func runCLI(t *testing.T, release harness.Release, d *harness.Daemon, args ...string) string {
	t.Helper()
	cmd := exec.Command(release.Binary, args...)
	cmd.Dir = d.Dir
	cmd.Env = harness.Environment()
	return mustRun(t, cmd)
}

func mustStop(t *testing.T, d *harness.Daemon) {
	t.Helper()
	if code, _ := d.Stop(); code != 0 {
		t.Fatalf("the daemon exited with code %d", code)
	}
}
