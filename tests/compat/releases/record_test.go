package releases

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

var recordedCommit = flag.String("record", "", "add the samples of this commit; see make samples")

// createFolder refuses a version that has samples.
func createFolder(version string) (folder, error) {
	path := filepath.Join(harness.Root, "tests/compat/releases/testdata", version)
	if err := os.Mkdir(path, 0o755); err != nil {
		return "", fmt.Errorf("add the samples of %s, which are never replaced: %w", version, err)
	}
	return folder(path), nil
}

func TestRecord_RefusesExistingFolder(t *testing.T) {
	forEachRelease(t, func(t *testing.T, f folder) {
		if _, err := createFolder(filepath.Base(string(f))); !errors.Is(err, fs.ErrExist) {
			t.Errorf("error = %v", err)
		}
	})
}

func TestRecord(t *testing.T) {
	if *recordedCommit == "" {
		t.Skip("only for make samples")
	}
	git := func(args ...string) string { return strings.TrimSpace(mustRun(t, exec.Command("git", args...))) }
	commit := git("rev-parse", *recordedCommit+"^{commit}")
	f, err := createFolder(git("show", commit+":VERSION"))
	harness.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			harness.Must(t, os.RemoveAll(string(f)))
		}
	})
	release, err := harness.BuildRelease(commit)
	harness.Must(t, err)
	r := recorder{t: t, folder: f, release: release}
	r.recordDataDirectories()
	r.recordCluster()
	r.recordImport()
	r.recordPackages()
}

type recorder struct {
	folder
	t       *testing.T
	release harness.Release
}

func (r recorder) newDaemon(settings string) *harness.Daemon {
	d := harness.NewDaemon(r.t, settings)
	d.Binary = r.release.Binary
	return d
}

// smallJournal makes a snapshot due after forceSnapshot's writes.
const smallJournal = "journal.snapshot_after = '64KiB'\n"

// forceSnapshot adds garbage to the journals of the nodes until each has compacted its own.
func (r recorder) forceSnapshot(nodes ...*harness.Daemon) {
	c := nodes[0].Dial("s")
	const size = 1000 // too small to be compressed
	for range 64 << 10 / size {
		c.MustCall("kv.set", "key", "garbage", "value", strings.Repeat("x", size))
	}
	c.MustCall("kv.del", "key", "garbage")
	for _, d := range nodes {
		harness.Eventually(r.t, harness.Timeout, "the journal has a snapshot", func() (bool, string) {
			return d.Metric(`coatcheck_journal_bytes{type="snapshot"}`) > 0, ""
		})
	}
}

// fill leaves entries in the snapshots and in the segments of the nodes.
func (r recorder) fill(nodes ...*harness.Daemon) contents {
	writeEntries(r.t, nodes[0], "snapshot-")
	r.forceSnapshot(nodes...)
	writeEntries(r.t, nodes[0], "segment-")
	return readEntries(r.t, nodes[0], "snapshot-", "segment-")
}

func (r recorder) recordDataDirectories() {
	for name, settings := range dataDirectories {
		d := r.newDaemon(settings + smallJournal)
		harness.Must(r.t, os.WriteFile(d.Path("keys"), []byte(strings.Repeat("5a", 32)+"\n"), 0o600))
		d.Start()
		written := r.fill(d)
		r.writeJSON(r.t, name, written)
		switch name {
		case "killed":
			runCLI(r.t, r.release, d, "backup", "--socket", d.Socket(), "backup.tar")
			r.pack(r.t, "backup", d.Dir, "backup.tar")
			r.writeJSON(r.t, "backup", written)
			d.Kill()
		default:
			mustStop(r.t, d)
		}
		r.pack(r.t, name, d.Dir, "data", "keys")
	}
}

func (r recorder) recordCluster() {
	cluster := harness.PrepareCluster(r.t)
	for _, server := range cluster.Servers {
		server.Binary = r.release.Binary
		server.Env = append(server.Env, "COATCHECK_CLUSTER_SECRET_FILE=DIR/secret")
		harness.Must(r.t, os.WriteFile(server.Path("secret"), []byte("the secret of the sample, which protects nothing\n"), 0o600))
	}
	cluster.Bootstrap(serverSettings + smallJournal)
	cluster.AwaitBalance()
	r.writeJSON(r.t, "cluster", r.fill(cluster.Servers...))
	for i, server := range cluster.Servers {
		mustStop(r.t, server)
		r.pack(r.t, serverSample(i), server.Dir, "data", "secret")
	}
}

func (r recorder) recordImport() {
	d := r.newDaemon(standaloneSettings)
	d.Start()
	const kept, loggedOut = "kept0000000000000000000000", "loggedout00000000000000000"
	harness.Must(r.t, os.Mkdir(d.Path("sessions"), 0o700))
	for _, id := range []string{kept, loggedOut} {
		harness.Must(r.t, os.WriteFile(d.Path("sessions/sess_"+id), []byte("user|i:1;"), 0o600))
	}
	importSessions(r.t, r.release, d)
	harness.Must(r.t, os.Remove(d.Path("sessions/sess_"+loggedOut)))
	mustStop(r.t, d)
	r.pack(r.t, "import", d.Dir, "data", "state", "sessions")
	r.writeJSON(r.t, "import", map[string]bool{kept: true, loggedOut: false})
}

// recordPackages packs the directory before it reads it, because a read may write.
func (r recorder) recordPackages() {
	d := r.newDaemon(standaloneSettings)
	d.Start()
	site := newSite(r.t, d)
	for _, name := range packages {
		site.run(r.release, name, "write")
	}
	mustStop(r.t, d)
	r.pack(r.t, "packages", d.Dir, "data")
	d.Start()
	seen := make(map[string]observations)
	for _, name := range packages {
		seen[name] = site.run(r.release, name, "read")
	}
	r.writeJSON(r.t, "packages", seen)
}
