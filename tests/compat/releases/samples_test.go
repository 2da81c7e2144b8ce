package releases

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// downtime is how far resumeClock advances a sample's clock. A daemon that ignored CLOCK would not see it.
const downtime = yearMillis * time.Millisecond

// resumeClock makes a data directory look as if it had been written since this host's last boot. With
// its own boot ID, it would look like that of a host that has crashed.
func resumeClock(t *testing.T, d *harness.Daemon) {
	t.Helper()
	b, err := os.ReadFile(d.Path("data/CLOCK"))
	harness.Must(t, err)
	if !strings.HasPrefix(string(b), "coatclk\x01") {
		t.Fatalf("CLOCK starts with %q: add its version here", b[:8])
	}
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	harness.Must(t, err)
	var uptime unix.Timespec
	harness.Must(t, unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime))
	daemonTime := int64(binary.LittleEndian.Uint64(b[8:])) + downtime.Milliseconds()
	b = b[:8]
	for _, ms := range []int64{daemonTime, uptime.Nano() / 1e6, time.Now().UnixMilli()} {
		b = binary.LittleEndian.AppendUint64(b, uint64(ms))
	}
	b = append(b, bootID[:36]...)
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	harness.Must(t, os.WriteFile(d.Path("data/CLOCK"), b, 0o600))
}

// markAsOriginal gives a killed daemon's RUNNING the identity of the unpacked file. With its own, the directory
// would count as a copy, which loses its cache.
func markAsOriginal(t *testing.T, d *harness.Daemon) {
	t.Helper()
	path := d.Path("data/RUNNING")
	if saved, _ := os.ReadFile(path); len(saved) == 0 { // stopped, or written before 0.3.0
		return
	}
	var file unix.Statx_t
	harness.Must(t, unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &file))
	harness.Must(t, os.WriteFile(path, fmt.Appendf(nil, "%d %d.%09d\n", file.Ino, file.Btime.Sec, file.Btime.Nsec), 0o600))
}

// startOnSample starts today's daemon on a copy of a sample.
func (f folder) startOnSample(t *testing.T, name, settings string) *harness.Daemon {
	t.Helper()
	d := harness.NewDaemon(t, settings)
	f.unpack(t, name, d.Dir)
	resumeClock(t, d)
	markAsOriginal(t, d)
	d.Start()
	return d
}

func (f folder) readContents(t *testing.T, name string) (c contents) {
	t.Helper()
	f.readJSON(t, name, &c)
	return c
}

// dataDirectories has the settings of each standalone sample.
var dataDirectories = map[string]string{
	"stopped":   standaloneSettings,
	"killed":    standaloneSettings,
	"encrypted": standaloneSettings + "journal.key_file = 'DIR/keys'\n",
}

func TestDataDirectory_OpensWhole(t *testing.T) {
	forEachRelease(t, func(t *testing.T, f folder) {
		for name, settings := range dataDirectories {
			t.Run(name, func(t *testing.T) {
				d := f.startOnSample(t, name, settings)
				f.readContents(t, name).verify(t, d, downtime)
				d.Restart()
				f.readContents(t, name).verify(t, d, downtime)
			})
		}
	})
}

func TestBackup_RestoresWhole(t *testing.T) {
	forEachRelease(t, func(t *testing.T, f folder) {
		d := harness.NewDaemon(t, standaloneSettings)
		f.unpack(t, "backup", d.Dir)
		harness.Must(t, os.Mkdir(d.Path("data"), 0o700))
		runCLI(t, harness.CurrentBuild(), d, "restore", "--keep-cache", "--data", d.Path("data"), "backup.tar")
		d.Start()
		want := f.readContents(t, "backup")
		want.verify(t, d, time.Since(want.Time))
	})
}

func TestCluster_OpensWhole(t *testing.T) {
	forEachRelease(t, func(t *testing.T, f folder) {
		f.slowUnlessLast(t)
		servers := harness.PrepareCluster(t).Servers
		for i, server := range servers {
			f.unpack(t, serverSample(i), server.Dir)
			resumeClock(t, server)
			server.Settings = serverSettings
			server.Env = append(server.Env, "COATCHECK_CLUSTER_SECRET_FILE=DIR/secret")
			server.Launch()
		}
		for _, server := range servers {
			harness.Eventually(t, harness.Timeout, "the server is ready", func() (bool, string) {
				server.MustBeRunning()
				status, body := server.TryAdminGet("/readyz")
				return status == http.StatusOK, body
			})
		}
		f.readContents(t, "cluster").verify(t, servers[0], downtime)
	})
}

func serverSample(index int) string { return "server" + string(rune('1'+index)) }

// importSessions imports DIR/sessions. A history is named after the paths of the socket and the source,
// so DIR is mounted in the same place in every run.
func importSessions(t *testing.T, release harness.Release, d *harness.Daemon) {
	t.Helper()
	check.RequireRoot(t, "mount a directory")
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", `mount --bind "$0" /mnt; exec "$@"`, d.Dir,
		release.Binary, "import", "--socket", "/mnt/s", "--user", "root", "--save-path", "", "--state-dir", "/mnt/state",
		"--once", "--lifetime", (time.Duration(lifetimeMillis) * time.Millisecond).String(), "/mnt/sessions")
	cmd.Env = harness.Environment()
	mustRun(t, cmd)
}

// Only the history tells a logout in the old store from a session that was never there.
func TestImportHistory_RevealsLogout(t *testing.T) {
	forEachRelease(t, func(t *testing.T, f folder) {
		d := f.startOnSample(t, "import", standaloneSettings)
		var want map[string]bool
		f.readJSON(t, "import", &want)
		for id := range want {
			if d.MustCall("session.exists", "id", id) != true {
				t.Errorf("session %s is missing", id)
			}
		}
		importSessions(t, harness.CurrentBuild(), d)
		for id, exists := range want {
			if got := d.MustCall("session.exists", "id", id); got != exists {
				t.Errorf("session %s exists: %v, want %v", id, got, exists)
			}
		}
	})
}

func TestPackages_ReadWhatTheyStored(t *testing.T) {
	harness.RequirePHP(t)
	forEachRelease(t, func(t *testing.T, f folder) {
		f.slowUnlessLast(t)
		d := f.startOnSample(t, "packages", standaloneSettings)
		var want map[string]observations
		f.readJSON(t, "packages", &want)
		site := newSite(t, d)
		for name := range want {
			site.run(harness.CurrentBuild(), name, "read").verify(t, name, want[name])
		}
	})
}
