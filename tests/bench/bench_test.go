// Package bench compares coatcheck with phpredis and Redis, php-memcached, and PHP's files handler.
// run.sh starts it. docs/performance.md says how to read the results.
//
// The contenders take turns in each round, so other load on the machine affects all of them
// equally. A run fails if something can't be measured, but never because of a result.
package bench

import (
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

var (
	suite    = flag.String("suite", "", "what to measure: sessions, gate, values or memory")
	only     = flag.String("only", "", "measure only what has this `TEXT` in its name")
	each     = flag.Duration("each", 2*time.Second, "how long each measurement takes")
	rounds   = flag.Int("rounds", 7, "how often each is taken")
	sessions = flag.Int("sessions", 1_000_000, "how many sessions the memory suite stores")
)

func TestMain(m *testing.M) {
	if flag.Parse(); *suite == "" { // `go test` runs only the tests of the arithmetic
		os.Exit(m.Run())
	}
	os.Exit(harness.Main(m))
}

func TestBench(t *testing.T) {
	if *suite == "" {
		t.Skip("tests/bench/run.sh runs the measurements")
	}
	if *suite == "gate" {
		benchmarkGate(t)
		return
	}
	run := map[string]func(*machine){
		"sessions": (*machine).sessions, "values": (*machine).values, "memory": (*machine).memory,
	}[*suite]
	if run == nil {
		t.Fatalf("-suite %q: it can be sessions, gate, values or memory", *suite)
	}
	run(start(t))
}

// workers is the number of workers in each php-fpm pool, and the number of concurrent visitors.
const workers = 8

// The contenders' names.
const (
	coatcheck     = "coatcheck"
	redisLocked   = "phpredis, lock"
	redisUnlocked = "phpredis, no lock"
)

// contender is a way to store sessions.
type contender struct {
	name     string
	locks    bool
	settings string // of PHP; COATCHECK, REDIS and MEMCACHED stand for the sockets
	dir      string // of its php-fpm
}

// contenders lists the ways to store sessions. All keep their connections open, as coatcheck does.
// They wait for a lock without a limit and ask for it every 2 ms. With their default settings they
// give up early, and phpredis then continues without the lock.
var contenders = []contender{
	{name: coatcheck, locks: true, settings: `
session.save_handler = coatcheck
session.save_path = "unix://COATCHECK"`},
	{name: redisLocked, locks: true, settings: `
session.save_handler = redis
session.save_path = "unix://REDIS?persistent=1"
redis.session.locking_enabled = 1
redis.session.lock_retries = -1
redis.session.lock_wait_time = 2000
redis.session.lock_expire = 60`},
	{name: redisUnlocked, settings: `
session.save_handler = redis
session.save_path = "unix://REDIS?persistent=1"`},
	{name: "memcached, lock", locks: true, settings: `
session.save_handler = memcached
session.save_path = "MEMCACHED:0"
memcached.sess_persistent = 1
memcached.sess_locking = 1
memcached.sess_lock_wait_min = 2
memcached.sess_lock_wait_max = 2
memcached.sess_lock_retries = 30000
memcached.sess_lock_expire = 60`},
	{name: "files", locks: true, settings: `
session.save_handler = files
session.save_path = DIR/files`},
}

// common has the settings of all contenders. Some extensions need igbinary and msgpack.
const common = `
zend_extension = opcache.so
extension = igbinary.so
extension = msgpack.so
extension = redis.so
extension = memcached.so
extension = apcu.so
extension = EXTENSION
apc.enable_cli = 1
coatcheck.socket = COATCHECK
display_errors = 0
log_errors = 1
error_log = DIR/php.log`

// machine has everything that was started for the run.
type machine struct {
	t                *testing.T
	daemon           *harness.Daemon
	redis, memcached string // the sockets
	www              string // a copy of the pages
	contenders       []contender
}

// start starts all servers.
func start(t *testing.T) *machine {
	dir := harness.NewDir(t)
	m := &machine{t: t, redis: harness.StartRedis(t)}
	m.memcached, m.www = dir+"/memcached", dir+"/www"
	m.daemon = harness.StartDaemon(t, `socket_mode = '0666'
resp = 'unix:DIR/resp'
log_level = 'warn'
`)
	memcached := exec.Command(harness.Find(t, "memcached"), "-s", m.memcached, "-a", "0777")
	memcached.Args = append(memcached.Args, "-m", "256", "-u", "root")
	harness.StartProcess(t, m.memcached+".log", memcached)
	harness.Eventually(t, harness.Patience, "memcached answers", func() (bool, string) {
		c, err := net.Dial("unix", m.memcached)
		return err == nil && c.Close() == nil, fmt.Sprint(err)
	})
	harness.Must(t, os.Chmod(m.redis, 0o777))
	harness.Must(t, os.CopyFS(m.www, os.DirFS("www")))
	names := strings.NewReplacer("COATCHECK", m.daemon.Socket(), "REDIS", m.redis,
		"MEMCACHED", m.memcached, "EXTENSION", harness.Extension)
	for _, c := range contenders {
		c.dir = harness.NewDir(t)
		harness.GiveToWorkers(t, c.dir+"/files")
		harness.StartPool(t, c.dir, harness.PHP{
			Workers: workers, Docroot: m.www, Ini: []string{names.Replace(common + c.settings)},
		})
		m.contenders = append(m.contenders, c)
	}
	return m
}

// script runs a script with the PHP command line and the contender's settings, and decodes its
// output.
func (c contender) script(into any, name string, args ...any) error {
	command := []string{
		"-c", c.dir + "/php.ini", "-d", "session.use_cookies=0", "-d", "session.cache_limiter=",
		name,
	}
	for _, arg := range args {
		command = append(command, fmt.Sprint(arg))
	}
	cmd := exec.Command("php", command...)
	cmd.Env = append(harness.Environment(), "PHP_INI_SCAN_DIR=")
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, into)
	}
	if err != nil {
		said, _ := os.ReadFile(c.dir + "/php.log")
		return fmt.Errorf("%s as %s: %w: %.500s%s", name, c.name, err, out, said)
	}
	return nil
}
