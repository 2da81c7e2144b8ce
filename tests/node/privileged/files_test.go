package privileged

import (
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestRoot_RefusesLinksOfOtherUsers(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	backup := h.Path("backup.tar")
	h.expect(0, "", "backup", backup)
	export := "export --user nobody --save-path= "
	for _, line := range []string{
		export + "SITE/link",
		export + "SITE/link/sub",
		export + "1;SITE/nested",
		"import --once --force --user nobody SITE/link",
		"backup SITE/link/secret",
		"restore --data SITE/link " + backup,
		"serve --socket " + h.Path("other.sock") + " --data SITE/link/new",
		"journal repair SITE/link",
		"cluster recover --data SITE/link",
		"cluster rotate-secret add SITE/link/secret",
		"backup --key-file SITE/link/secret " + backup,
		"sessions end --save-path SITE/link",
		"sessions end --save-path SITE/link/missing", // a namespace needs no directory
		"export --user nobody --save-path SITE/link SITE",
	} {
		victim := harness.NewDir(t)
		harness.Must(t, os.Mkdir(victim+"/sub", 0o755))
		harness.Must(t, os.WriteFile(victim+"/secret", []byte("root's\n"), 0o600))
		h.attack(`ln -sfn "$1" link; mkdir -p nested; ln -sfn "$1" nested/a`, victim)
		h.expect(1, "another user controls the symbolic link", strings.Fields(strings.ReplaceAll(line, "SITE", h.site))...)
		expectEntries(t, victim, 2)
		expectEntries(t, victim+"/sub", 0)
		if text, err := os.ReadFile(victim + "/secret"); err != nil || string(text) != "root's\n" {
			t.Errorf("%s: root's file has changed: %.20q, %v", line, text, err)
		}
	}
}

func TestRoot_FollowsLinkToFilesOfItsOwner(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	h.attack("mkdir -p releases/1 shared; ln -s releases/1 current; ln -s ../../shared current/sessions")
	h.expect(0, "1 copied", "export", "--user", attacker, "--save-path=", h.site+"/current/sessions")
	expectEntries(t, h.site+"/shared", 1)
}

// export connects to the daemon after it has checked the directory, which is when the attacker acts.
func TestExport_ResistsLinkSwappedIn(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	victim := harness.NewDir(t)
	h.attack("mkdir sessions")
	socket := relayAfter(t, h.Socket(), func() {
		if output, err := h.attackerCommand(`mv sessions moved; ln -s "$1" sessions`, victim).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
	})
	h.expect(1, "another user controls", "export", "--socket", socket, "--user", attacker, "--save-path=", h.site+"/sessions")
	expectEntries(t, victim, 0)
}

func TestRoot_RefusesSpecialFiles(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	h.attack("mkfifo -m 600 fifo; ln -s /dev/stdout link")
	kinds := map[string]fs.FileMode{h.site + "/fifo": fs.ModeNamedPipe, h.site + "/link": fs.ModeSymlink}
	if null := h.Path("null"); unix.Mknod(null, unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))) == nil { // needs CAP_MKNOD
		kinds[null] = fs.ModeDevice | fs.ModeCharDevice
	}
	h.expect(1, "not a regular file", "backup", "--key-file", h.site+"/fifo", h.Path("backup.tar"))
	h.expect(1, "not a regular file", "restore", "--data", h.Path("restored"), h.site+"/fifo")
	h.expect(1, "not a regular file", "cluster", "rotate-secret", "add", h.site+"/fifo")
	for path, kind := range kinds {
		h.expect(1, "not a regular file", "backup", path)
		if info, err := os.Lstat(path); err != nil || info.Mode().Type() != kind {
			t.Errorf("%s was replaced: %v", path, err)
		}
	}
}

// /dev/stdout is left out, because a regression would replace it on the machine that runs the test.
func TestBackup_StreamsToStandardOutput(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	for _, name := range []string{"-", "/dev/fd/1"} {
		restore := h.command("restore", "--data", harness.NewDir(t), "-")
		restore.Stdin = strings.NewReader(h.expect(0, "", "backup", name).output)
		if output, err := restore.CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", name, err, output)
		}
	}
}

func TestImport_DoesNotReadOversizedFile(t *testing.T) {
	h := newHost(t)
	const size = 512 << 20
	h.attack("truncate -s 512M sess_huge; echo -n data >sess_small")
	r := h.expect(1, "1 LOST: larger than limits.max_frame", "import", "--once", "--user", attacker, h.site)
	if r.peakBytes > size/2 {
		t.Errorf("import used %d MiB", r.peakBytes>>20)
	}
}

func TestImport_RefusesStateOfOtherUser(t *testing.T) {
	h := newHost(t)
	h.attack("mkdir state; echo -n data >sess_abc")
	h.expect(1, "another user controls", "import", "--once", "--user", attacker, "--state-dir", h.site+"/state", h.site)
	expectEntries(t, h.site+"/state", 0)
}

// A user can rename any directory inside one of its own, whoever owns it.
func TestExport_WritesWithPrivilegesOfOwner(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	harness.Must(t, os.Mkdir(h.site+"/conf.d", 0o755))
	harness.Must(t, os.Chmod(h.site+"/conf.d", 0o775)) // root's group must not help either
	h.attack("mv conf.d sessions")
	h.expect(1, "as user nobody", "export", "--user", attacker, "--save-path=", h.site+"/sessions")
	h.expect(1, "as user nobody", "export", "--user", strconv.Itoa(attackerUID), "--save-path=", h.site+"/sessions")
	expectEntries(t, h.site+"/sessions", 0)
}

// newSharedSessionDir returns a directory like Debian's /var/lib/php/sessions, which only root can list.
func newSharedSessionDir(t *testing.T) string {
	t.Helper()
	dir := harness.NewDir(t)
	harness.Must(t, os.Chmod(dir, 0o733|fs.ModeSticky))
	return dir
}

func TestMigration_UsesDirectoryThatOnlyRootCanList(t *testing.T) {
	h := newHost(t)
	dir := newSharedSessionDir(t)
	h.attack(`echo -n kept >"$1/sess_kept"; echo -n ended >"$1/sess_ended"`, dir)
	h.expect(0, "2 copied", "import", "--once", "--user", attacker, "--save-path=", dir)
	h.expect(0, "", "sessions", "end", harness.SessionHandle("ended"))
	h.attack(`rm "$1/sess_kept"`, dir)
	h.expect(0, "1 copied\n  1 removed", "export", "--user", attacker, "--save-path=", dir)
	h.attack(`test -O "$1/sess_kept"; test "$(cat "$1/sess_kept")" = kept`, dir)
	expectEntries(t, dir, 1)
}

// PHP in a container can have a UID that the host does not know.
func TestExport_WritesAsUnlistedUID(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	dir := newSharedSessionDir(t)
	const uid = 54321
	h.expect(0, "1 copied", "export", "--user", strconv.Itoa(uid), "--owner", attacker, "--save-path=", dir)
	var file unix.Stat_t
	harness.Must(t, unix.Stat(dir+"/sess_abc", &file))
	if file.Uid != uid || file.Gid == 0 {
		t.Errorf("the file belongs to %d:%d, want user %d and not root's group", file.Uid, file.Gid, uid)
	}
}

// The site chooses the IDs of its sessions, and so the files that an export replaces and deletes.
func TestExport_SparesSessionsOfOtherUsers(t *testing.T) {
	h := newHost(t)
	h.attack("for id in replaced deleted own; do echo -n forged >sess_$id; done")
	h.expect(0, "3 copied", "import", "--once", "--user", attacker, "--save-path=", h.site)
	h.expect(0, "", "sessions", "end", harness.SessionHandle("deleted"))
	dir := newSharedSessionDir(t)
	victims := []string{dir + "/sess_replaced", dir + "/sess_deleted"}
	for _, path := range victims {
		harness.Must(t, os.WriteFile(path, []byte("victim's"), 0o600))
	}
	h.expect(1, "1 copied\n  2 LOST: another user owns", "export", "--user", attacker, "--save-path=", dir)
	for _, path := range victims {
		if text, err := os.ReadFile(path); err != nil || string(text) != "victim's" {
			t.Errorf("%s has changed: %q, %v", path, text, err)
		}
	}
	expectEntries(t, dir, 3)

	for _, path := range victims {
		harness.Must(t, os.Chown(path, attackerUID, attackerUID))
		harness.Must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Minute)))
	}
	h.expect(0, "1 copied\n  1 removed", "export", "--user", attacker, "--save-path=", dir)
}

func TestExport_WritesOnlyWhereOwnerCanReach(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	harness.Must(t, os.MkdirAll(h.site+"/private/a", 0o700))
	harness.Must(t, os.Chmod(h.site+"/private/a", 0o777))
	h.attack("mv private sessions")
	for _, address := range []string{"1;" + h.site + "/sessions", h.site + "/sessions/a"} {
		h.expect(1, "as user nobody", "export", "--user", attacker, "--save-path=", address)
	}
	expectEntries(t, h.site+"/sessions/a", 0)
}

func TestExport_GivesUnlistedUIDNoGroup(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	const nogroup = 65534
	dir := harness.NewDir(t)
	harness.Must(t, os.Chown(dir, 0, nogroup))
	harness.Must(t, os.Chmod(dir, 0o770))
	h.expect(1, "as user 54321", "export", "--user", "54321", "--owner", attacker, "--save-path=", dir)
	expectEntries(t, dir, 0)
}

func TestExport_StopsWaitingForLockedFile(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	h.startAttack(h.site+"/locked", "exec 3>sess_held; flock 3; touch locked; exec sleep infinity")
	h.expect(1, "wait for file lock", "export", "--timeout", "100ms", "--user", attacker, "--save-path=", h.site)
}

func TestMigration_RefusesPlantedTLSFiles(t *testing.T) {
	h := newHost(t)
	victim := harness.NewDir(t) + "/key.pem"
	harness.Must(t, os.WriteFile(victim, []byte("root's\n"), 0o600))
	h.attack(`ln -s "$1" link; mkfifo fifo; touch empty`, victim)
	for _, option := range []string{"stream[cafile]=", "stream[local_cert]=", "stream[local_cert]=" + h.site + "/empty&stream[local_pk]="} {
		address := "tls://127.0.0.1:1?" + option + h.site
		h.expect(1, "another user controls", "import", "--once", "--user", attacker, address+"/link")
		if !t.Failed() { // or else it would block until the timeout
			h.expect(1, "not a regular file", "import", "--once", "--user", attacker, address+"/fifo")
		}
	}
}
