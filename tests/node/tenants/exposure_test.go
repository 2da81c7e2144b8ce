package tenants

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// These tests demonstrate attacks that the threat model documents and does not prevent.

const attackerUID, victimUID = 64002, 64003

// newExposedDaemon returns a daemon for runPHP, without starting it.
func newExposedDaemon(t *testing.T, settings string) *harness.Daemon {
	check.Slow(t)
	check.RequireRoot(t, "switch users")
	harness.RequirePHP(t)
	return harness.NewDaemon(t, settings+"[tenants.a]\nsocket = 'DIR/a'\nmode = '0666'\n")
}

// runPHP runs code as a client of tenant a, and checks its output.
func runPHP(t *testing.T, d *harness.Daemon, uid uint32, code, want string) {
	t.Helper()
	cmd := exec.Command("php", "-n", "-d", "extension="+harness.Extension, "-d", "coatcheck.socket="+d.Path("a"), "-r", code)
	cmd.Dir = d.Dir
	cmd.Env = harness.Environment()
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
		t.Fatalf("PHP as user %d: %q, %v; want %q", uid, out, err, want)
	}
}

func TestTenant_UsersCanInjectObjects(t *testing.T) {
	d := newExposedDaemon(t, "")
	d.Start()
	harness.CopyPackages(t, d.Dir)
	const connect = `require 'tests/compat/packages/bootstrap.php';
		$cache = Coatcheck\Client\Client::connect()->bucket('victim');
		$serializer = new Coatcheck\Client\Serializer(true);`
	runPHP(t, d, attackerUID, connect+`class Gadget { public $command = 'id -u'; }
		$cache->set('k', $serializer->serialize(new Gadget()));`, "")
	runPHP(t, d, victimUID, connect+`class Gadget { public $command; function __wakeup() { system($this->command); } }
		$serializer->unserialize($cache->get('k'));`, "64003\n")
}

func TestTenant_RootAcceptsForgedSessions(t *testing.T) {
	d := newExposedDaemon(t, "")
	d.Start()
	// With files, this mode would keep the attacker out.
	harness.Must(t, os.Mkdir(d.Path("private"), 0o700))
	const configure = `ini_set('session.save_handler', 'coatcheck'); session_save_path(getcwd() . '/private'); session_id('forged');`
	const printUser = configure + `@session_start(['use_strict_mode' => true]); echo $_SESSION['user'] ?? 'anonymous';`
	runPHP(t, d, attackerUID, configure+`session_start(); $_SESSION['user'] = 'admin';`, "")
	runPHP(t, d, victimUID, printUser, "anonymous")
	runPHP(t, d, 0, printUser, "admin")
}

func TestTenantSocket_ExposesLivenessFile(t *testing.T) {
	harness.SkipAgentRun(t, "the test needs a data directory")
	const daemonUID = 64001
	d := newExposedDaemon(t, "data = 'DIR/data'\n")
	d.User = daemonUID
	harness.Must(t, os.Chown(d.Dir, daemonUID, daemonUID))
	d.Start()
	// The shell reopens the descriptor through /proc, which needs no access to the file's directory.
	attack := func(command string) string {
		return `coatcheck_call('lock.acquire', ['name' => uniqid(), 'token' => 't', 'bound' => true]);
			foreach (glob('/proc/' . getmypid() . '/fd/*') as $file) {
				if (str_ends_with((string) @readlink($file), 'liveness-a')) {
					system("(` + command + ` $file) 2>/dev/null && echo changed || echo denied");
				}
			}`
	}
	runPHP(t, d, attackerUID, attack("echo >>"), "denied\n")
	runPHP(t, d, 0, attack("echo >>"), "changed\n")
	runPHP(t, d, daemonUID, attack("echo >>"), "changed\n")
	runPHP(t, d, daemonUID, attack("chmod 0"), "changed\n")
	d.Kill()
	if log := d.MustFailToStart(); !strings.Contains(log, "liveness-a") {
		t.Errorf("the error does not name the file:\n%s", log)
	}
}
