// Package migrate tests session import and export against real PHP session handlers under load.
package migrate

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// site simulates a php-fpm reload: in-flight requests drain before traffic switches to a new pool.
type site struct {
	mu  sync.RWMutex
	url string // guarded by mu
}

func (s *site) switchPool(url string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.url = url
}

// increment increments a counter in the session and returns its new value.
func (s *site) increment(id string) (int, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, err := http.NewRequest(http.MethodGet, s.url+"/count.php", nil)
	if err != nil {
		return 0, err
	}
	r.AddCookie(&http.Cookie{Name: "PHPSESSID", Value: id})
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	var result struct {
		N  int
		ID string
	}
	if err != nil || json.Unmarshal(body, &result) != nil || result.ID != id {
		return 0, fmt.Errorf("%w: %.500s", err, body)
	}
	return result.N, nil
}

// incrementUntil sends requests until stop is closed, and fails the test on a lost update.
func (s *site) incrementUntil(t *testing.T, id string, from int, stop chan struct{}) (n int) {
	for n = from; ; n++ {
		select {
		case <-stop:
			return n
		default:
		}
		if got, err := s.increment(id); err != nil || got != n+1 {
			t.Errorf("%s: want counter %d, got %d: %v", id, n+1, got, err)
			return n
		}
	}
}

// startCLI starts a coatcheck command, with its output in the process log.
func startCLI(t *testing.T, d *harness.Daemon, args ...string) *harness.Process {
	t.Helper()
	cmd := exec.Command(harness.Binary, slices.Insert(args, 1, "--user", harness.WorkerName(t))...)
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+d.Socket(), "COATCHECK_DATA="+d.Path("data"))
	return harness.StartProcess(t, filepath.Join(harness.NewDir(t), "log"), cmd)
}

func requireSuccess(t *testing.T, p *harness.Process, want string) {
	t.Helper()
	if code, exited := p.Wait(); code != 0 || !exited || !strings.Contains(p.Log(), want) {
		t.Fatalf("exit code %d, want 0 and output containing %q:\n%s", code, want, p.Log())
	}
	t.Log(p.Log())
}

func sessionID(i int) string { return fmt.Sprintf("session%025d", i) }

func isStored(d *harness.Daemon, id string) bool {
	return len(d.MustCall("server.sessions", "id", id).([]any)) > 0
}

// startRedis returns a client and the session.save_path for a new Redis server.
func startRedis(t *testing.T) (*redis.Client, string) {
	t.Helper()
	socket := harness.StartRedis(t, "--unixsocketperm", "666")
	harness.Must(t, os.Chmod(socket, 0o777))
	client := redis.NewClient(&redis.Options{Network: "unix", Addr: socket, DB: 2})
	t.Cleanup(func() { client.Close() })
	return client, "unix://" + socket + "?database=2&prefix=SHOP:"
}

// startDaemon starts a daemon and a php-fpm pool that uses it for sessions.
func startDaemon(t *testing.T) (d *harness.Daemon, url string) {
	t.Helper()
	d = harness.StartDaemon(t, "data = 'DIR/data'\n"+harness.SocketGroupSetting())
	ini := append(d.SessionIni(), "session.use_strict_mode=1")
	return d, harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: ini, Workers: 8}).Web.URL
}

// A live migration from phpredis must preserve updates, logouts and TTLs, as must the export back.
func TestImportExport_LiveRedisMigration(t *testing.T) {
	check.Slow(t)
	const sessions, visitors = 20_000, 6
	source, address := startRedis(t)
	_, err := source.Pipelined(t.Context(), func(p redis.Pipeliner) error {
		for i := range sessions {
			p.Set(t.Context(), "SHOP:"+sessionID(i), fmt.Sprintf("n|i:%d;x|s:300:\"%300d\";", i, i), time.Hour)
		}
		p.Set(t.Context(), "SHOP:"+sessionID(300)+"_LOCK", "token", time.Hour) // a phpredis lock key
		p.HSet(t.Context(), "SHOP:hash", "a", "b")
		return nil
	})
	harness.Must(t, err)
	d, url := startDaemon(t)
	phpredis := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Extensions: true, Workers: 8, Ini: []string{
		"session.save_handler=redis", `session.save_path="` + address + `"`, "redis.session.locking_enabled=1",
		"session.use_strict_mode=1", "session.gc_maxlifetime=3600", "auto_prepend_file=" + harness.Scripts + "/prepend.php",
	}})
	s := &site{url: phpredis.Web.URL}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i := range visitors {
		wg.Go(func() {
			if n := s.incrementUntil(t, sessionID(i), i, stop); n < i+2 {
				t.Errorf("visitor %d completed only %d requests", i, n-i)
			}
		})
	}

	requireSuccess(t, startCLI(t, d, "import", "--dry-run", address), fmt.Sprintf("%d to copy", sessions))
	importer := startCLI(t, d, "import", address)
	for stored := int64(-1); !strings.Contains(importer.Log(), "reload php-fpm"); {
		harness.Eventually(t, harness.Timeout, "import progress", func() (bool, string) {
			n := harness.Field(t, d.MustCall("server.status"), "sessions").(int64)
			progressed := n > stored || strings.Contains(importer.Log(), "reload php-fpm")
			stored = max(n, stored)
			return progressed, importer.Log()
		})
	}
	harness.Must(t, source.Del(t.Context(), "SHOP:"+sessionID(100)).Err()) // logs out
	harness.Must(t, source.Set(t.Context(), "SHOP:"+sessionID(sessions), "n|i:7;", time.Hour).Err())
	s.switchPool(url)
	requireSuccess(t, importer, "PHP has switched")
	for i, want := range map[int]int{100: 0, sessions: 8, sessions - 1: sessions} {
		if want == 0 {
			if isStored(d, sessionID(i)) {
				t.Error("a deleted session was resurrected")
			}
		} else if n, err := s.increment(sessionID(i)); n != want {
			t.Errorf("session %d: counter = %d, want %d: %v", i, n, want, err)
		}
	}
	close(stop)
	wg.Wait()
	if n := harness.Field(t, d.MustCall("server.status"), "sessions"); n != int64(sessions) {
		t.Errorf("session count = %v, want %d", n, sessions)
	}
	list := d.MustCall("server.sessions", "id", sessionID(500)).([]any)
	if ttl := harness.Field(t, list[0], "ttl_ms").(int64); ttl < 1800_000 || ttl > 3600_000 {
		t.Errorf("imported TTL = %d ms, want 30 to 60 minutes", ttl)
	}

	target, address := startRedis(t)
	requireSuccess(t, startCLI(t, d, "export", address), fmt.Sprintf("%d copied", sessions))
	if got := target.Get(t.Context(), "SHOP:"+sessionID(sessions)).Val(); !strings.HasPrefix(got, "n|i:8;") {
		t.Errorf("exported data = %q, want counter 8", got)
	}
	if ttl := target.TTL(t.Context(), "SHOP:"+sessionID(500)).Val(); ttl < 30*time.Minute || ttl > time.Hour {
		t.Errorf("exported TTL = %s, want 30 to 60 minutes", ttl)
	}
}

func requireFailure(t *testing.T, p *harness.Process, want string) {
	t.Helper()
	if code, _ := p.Wait(); code != 1 || !strings.Contains(p.Log(), want) || strings.Contains(p.Log(), "save_handler") {
		t.Fatalf("exit code %d, want 1 and output containing %q but no settings:\n%s", code, want, p.Log())
	}
}

func TestImportExport_RepeatedRunsAreSafe(t *testing.T) {
	const used, endedHere, endedThere, changedThere = 0, 1, 2, 3
	ctx := t.Context()
	source, address := startRedis(t)
	key := func(i int) string { return "SHOP:" + sessionID(i) }
	for i := range 4 {
		// The source's lifetime is longer than that of the new pool.
		harness.Must(t, source.Set(ctx, key(i), "n|i:1;", 24*time.Hour).Err())
	}
	d, url := startDaemon(t)
	s := &site{url: url}
	expectCounter := func(i, want int) {
		t.Helper()
		if n, err := s.increment(sessionID(i)); n != want {
			t.Fatalf("session %d: counter = %d, want %d: %v", i, n, want, err)
		}
	}
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "4 copied")
	expectCounter(used, 2)
	d.MustCall("session.end", "id", sessionID(endedHere))
	harness.Must(t, source.Del(ctx, key(endedThere)).Err())
	harness.Must(t, source.Set(ctx, key(changedThere), "n|i:7;", 24*time.Hour).Err())
	d.Restart()

	requireSuccess(t, startCLI(t, d, "import", "--once", address), `
  1 copied
  1 removed: logged out in the source
  1 skipped: newer in the destination
  1 skipped: logged out or expired in the destination
`)
	expectCounter(used, 3)
	expectCounter(changedThere, 8)
	if n := harness.Field(t, d.MustCall("server.status"), "sessions"); n != int64(2) {
		t.Fatalf("session count = %v, want 2", n)
	}

	requireSuccess(t, startCLI(t, d, "export", address), "  2 copied\n  1 removed")
	if got := source.Get(ctx, key(used)).Val(); !strings.HasPrefix(got, "n|i:3;") {
		t.Errorf("exported data = %q, want counter 3", got)
	}
	harness.Must(t, source.Del(ctx, key(used)).Err())
	harness.Must(t, source.Set(ctx, key(changedThere), "n|i:9;", time.Minute).Err())
	requireSuccess(t, startCLI(t, d, "export", address), "2 skipped: exported by an earlier run")
	if n, data := source.DBSize(ctx).Val(), source.Get(ctx, key(changedThere)).Val(); n != 1 || data != "n|i:9;" {
		t.Errorf("the destination has %d keys and the data %q, want only counter 9", n, data)
	}
}

func TestImportExport_FailInsteadOfLosingSessions(t *testing.T) {
	source, address := startRedis(t)
	d := harness.StartDaemon(t, "")
	requireFailure(t, startCLI(t, d, "import", address), `database 2, key prefix "SHOP:"`)
	requireFailure(t, startCLI(t, d, "import", "--dry-run", harness.NewDir(t)), "no sessions found in directory")
	requireFailure(t, startCLI(t, d, "import", address+"&auth=secret"), "REDISCLI_AUTH")
	requireFailure(t, startCLI(t, d, "import", "--format", "laravel", harness.NewDir(t)), "with --prefix")
	harness.Must(t, source.Set(t.Context(), "SHOP:good", "n|i:1;", time.Hour).Err())
	harness.Must(t, source.Set(t.Context(), "SHOP:laravel", `s:6:"a:0:{}";`, time.Hour).Err())
	harness.Must(t, source.Set(t.Context(), "SHOP:persistent", "n|i:1;", 0).Err())
	harness.Must(t, source.Set(t.Context(), "SHOP:large", strings.Repeat("x", 20<<20), time.Hour).Err())
	requireFailure(t, startCLI(t, d, "import", address), "3 sessions were not copied")
	requireSuccess(t, startCLI(t, d, "import", "--once", "--force", "--lifetime", "1h", address), "1 copied\n  1 unchanged")
	requireFailure(t, startCLI(t, d, "export", "--prefix", "typo", address), "no sessions found")
}

// The printed settings must replace those of the old handler, whatever else php.ini contains.
func TestImport_PrintsWorkingSettings(t *testing.T) {
	source, address := startRedis(t)
	harness.Must(t, source.Set(t.Context(), "SHOP:"+sessionID(1), "n|i:1;", time.Hour).Err())
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	for _, flags := range [][]string{nil, {"--prefix", "shop"}, {"--prefix", "shop", "--save-path", "/srv/shop"}} {
		importer := startCLI(t, d, append([]string{"import", "--once", address}, flags...)...)
		requireSuccess(t, importer, "1 copied")
		ini := append(d.SessionIni(), `session.save_path="`+address+`"`, "sys_temp_dir=/var/tmp", "coatcheck.prefix=old")
		ini = append(ini, strings.Split(strings.Split(importer.Log(), "\n\n")[1], "\n")...)
		s := &site{url: harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: ini, Workers: 1}).Web.URL}
		if n, err := s.increment(sessionID(1)); n != 2 {
			t.Errorf("%v: counter = %d, want 2: %v", flags, n, err)
		}
	}
}

func TestImportExport_FilesAndMemcached(t *testing.T) {
	port := fmt.Sprint(20_000 + os.Getpid()%10_000)
	dir := harness.NewDir(t)
	harness.MkdirForWorkers(t, dir)
	cache := exec.Command(check.RequireProgram(t, "memcached"), "-l", "127.0.0.1", "-p", port, "-u", "nobody")
	harness.StartProcess(t, filepath.Join(harness.NewDir(t), "log"), cache)
	d, url := startDaemon(t)
	// Like PHP, the import must ignore files owned by another user.
	if os.Getuid() == 0 {
		harness.Must(t, os.WriteFile(filepath.Join(dir, "sess_planted"), []byte("n|i:1;"), 0o644))
	}
	for _, source := range []struct{ handler, path, address string }{
		{"files", dir, dir},
		{"memcached", "127.0.0.1:" + port, "memcached://127.0.0.1:" + port},
	} {
		t.Run(source.handler, func(t *testing.T) {
			pool := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Extensions: true, Ini: []string{
				"session.save_handler=" + source.handler, `session.save_path="` + source.path + `"`,
				"auto_prepend_file=" + harness.Scripts + "/prepend.php",
			}})
			before, after := &site{url: pool.Web.URL}, &site{url: url}
			id := "from" + source.handler + sessionID(1)
			harness.Eventually(t, harness.Timeout, "the old handler works", func() (bool, string) {
				n, err := before.increment(id)
				return n == 2, fmt.Sprint(n, err)
			})
			requireSuccess(t, startCLI(t, d, "import", "--once", "--save-path", "", source.address), "1 copied")
			if n, err := after.increment(id); n != 3 {
				t.Errorf("counter = %d: %v", n, err)
			}
			requireSuccess(t, startCLI(t, d, "export", "--save-path", "", source.address), " copied")
			if n, err := before.increment(id); n != 4 {
				t.Errorf("counter = %d: %v", n, err)
			}
		})
	}
}
