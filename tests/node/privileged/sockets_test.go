package privileged

import (
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// relayAfter returns a socket that calls action before it relays one connection to target.
func relayAfter(t *testing.T, target string, action func()) string {
	t.Helper()
	path := harness.NewDir(t) + "/relay.sock"
	listener, err := net.Listen("unix", path)
	harness.Must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		action()
		server, err := net.Dial("unix", target)
		if err != nil {
			return
		}
		defer server.Close()
		go io.Copy(client, server)
		io.Copy(server, client)
	}()
	return path
}

func TestRoot_RefusesSocketOfSquatter(t *testing.T) {
	h := newHost(t)
	shared, sessions := harness.NewDir(t), harness.NewDir(t)
	harness.Must(t, os.Chmod(shared, 0o777|fs.ModeSticky))
	harness.Must(t, os.WriteFile(sessions+"/sess_secret", []byte("data"), 0o600))
	socket := shared + "/coatcheck.sock"
	h.startAttack(socket, `exec coatcheck serve --socket "$1"`, socket)
	const unreachable = 69
	h.expect(unreachable, "is served by user 65534", "import", "--once", "--socket", socket, "--user", "root", sessions)
	h.expect(unreachable, "is served by user 65534", "backup", "--allow-empty", "--socket", socket, h.Path("backup.tar"))
}

func TestImport_DoesNotReadOversizedRedisValue(t *testing.T) {
	h := newHost(t)
	socket := h.site + "/redis.sock"
	check.RequireProgram(t, "redis-cli")
	h.startAttack(socket, `exec "$1" --port 0 --save '' --unixsocket "$2"`, check.RequireProgram(t, "redis-server"), socket)
	h.attack(`until redis-cli -s "$1" ping; do :; done
		redis-cli -s "$1" setrange PHPREDIS_SESSION:huge 20000000 x
		redis-cli -s "$1" set PHPREDIS_SESSION:small 'a|i:1;'`, socket)
	h.expect(1, "1 LOST: larger than limits.max_frame", "import", "--once", "--lifetime", "1h", "--user", attacker, "unix://"+socket)
	stats, err := exec.Command("redis-cli", "-s", socket, "info", "commandstats").Output()
	if err != nil || !strings.Contains(string(stats), "cmdstat_get:calls=2,") {
		t.Errorf("want only the GETs that count and copy the small session: %v\n%s", err, stats)
	}
}

// fakePool is a PHP program that listens on $argv[1] under php-fpm's title. It appends the owner of
// each script that it is asked to run to the file "requests". With $argv[2], it responds endlessly.
const fakePool = `
	cli_set_process_title('php-fpm: master process (/etc/php-fpm.conf)');
	$server = stream_socket_server("unix://$argv[1]");
	while ($client = stream_socket_accept($server, -1)) {
		$request = '';
		while (!preg_match('~SCRIPT_FILENAME(/.*?/probe\.php)~', $request, $match) && !feof($client)) {
			$request .= fread($client, 65536);
		}
		file_put_contents('requests', @fileowner($match[1]) . "\n", FILE_APPEND);
		$record = fn ($text) => "\x01\x06" . substr($request, 2, 2) . pack('nn', strlen($text), 0) . $text;
		fwrite($client, $record("Content-Type: text/plain\r\n\r\n"));
		while (isset($argv[2]) && @fwrite($client, $record(str_repeat('x', 60000))));
		fclose($client);
	}`

// startFakePool returns the address of the attacker's pool.
func (h *host) startFakePool(args ...string) string {
	h.t.Helper()
	socket := h.site + "/pool.sock"
	h.startAttack(socket, `exec "$@"`, append([]string{check.RequireProgram(h.t, "php"), "-n", "-r", fakePool, socket}, args...)...)
	return "unix:" + socket
}

func TestDoctor_IgnoresProcessThatPosesAsFPM(t *testing.T) {
	h := newHost(t)
	h.startFakePool()
	r := h.expect(4, "no pool was named", "doctor")
	if _, err := os.Stat(h.site + "/requests"); err == nil || strings.Contains(r.output, h.site) {
		t.Errorf("doctor contacted the attacker: %s", r.output)
	}
}

func TestDoctor_ProbesWithUIDOfPool(t *testing.T) {
	h := newHost(t)
	h.run("doctor", "--pool", h.startFakePool()+"="+attacker)
	if owners, err := os.ReadFile(h.site + "/requests"); err != nil || string(owners) != "65534\n" {
		t.Errorf("the scripts belonged to %q (%v), want one of the pool's user", owners, err)
	}
}

func TestDoctor_BoundsResponseOfPool(t *testing.T) {
	h := newHost(t)
	h.expect(4, "the response is too large", "doctor", "--pool", h.startFakePool("endless")+"="+attacker)
}

// The attacker can replace a script in its own directory, and points its address at another pool.
func TestDoctor_LendsNoPrivilegesToSite(t *testing.T) {
	h := newHost(t)
	victim := harness.NewDir(t)
	harness.StartPool(t, victim, harness.PoolConfig{Workers: 1, Conf: []string{"access.log=DIR/access.log", "access.format=%f"}})
	h.attack(`ln -s "$1" pool.sock`, victim+"/fpm.sock")
	address := "unix:" + h.site + "/pool.sock"
	h.expect(4, "listen.owner = nobody", "doctor", "--pool", address+"="+attacker, "--probe-dir", address+"="+h.site)
	if scripts, err := os.ReadFile(victim + "/access.log"); err != nil || strings.Contains(string(scripts), h.site) {
		t.Errorf("the other pool ran %q (%v)", scripts, err)
	}
	expectEntries(t, h.site, 1)
}

// The attacker's address leads to a socket that admits only root.
func TestDoctor_DoesNotConnectAsRoot(t *testing.T) {
	h := newHost(t)
	var wasContacted atomic.Bool
	victim := relayAfter(t, "", func() { wasContacted.Store(true) })
	harness.Must(t, os.Chmod(victim, 0o660))
	h.attack(`ln -s "$1" pool.sock`, victim)
	h.expect(4, "listen.owner = nobody", "doctor", "--pool", "unix:"+h.site+"/pool.sock="+attacker)
	if wasContacted.Load() {
		t.Error("doctor connected to a socket that the pool's user may not use")
	}
}

// The attacker's address leads to the Redis server of another site.
func TestMigration_ConnectsToRedisAsOwner(t *testing.T) {
	h := newHost(t)
	h.storeSession()
	victim := harness.StartRedis(t, "--unixsocketperm", "660")
	redisCLI := check.RequireProgram(t, "redis-cli")
	harness.Must(t, exec.Command(redisCLI, "-s", victim, "setex", "PHPREDIS_SESSION:secret", "1000", "a|i:1;").Run())
	h.attack(`ln -s "$1" redis.sock`, victim)
	address := "unix://" + h.site + "/redis.sock"
	h.expect(1, "as user nobody", "import", "--once", "--user", attacker, address)
	h.expect(1, "as user nobody", "export", "--user", attacker, address)
	if keys, err := exec.Command(redisCLI, "-s", victim, "keys", "*").Output(); err != nil || string(keys) != "PHPREDIS_SESSION:secret\n" {
		t.Errorf("the other site's Redis has the keys %q (%v)", keys, err)
	}
}
