// Package migrate moves the sessions of a site from other handlers of PHP to the daemon, and back,
// while pages are served.
package migrate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// site is a site whose PHP can be changed as a reload of php-fpm does it: the old workers end their
// requests before the new ones begin.
type site struct {
	serving sync.RWMutex
	url     string // guarded by serving
}

func (s *site) change(url string) {
	s.serving.Lock()
	defer s.serving.Unlock()
	s.url = url
}

// visit counts in a session and returns the number.
func (s *site) visit(id string) (int, error) {
	s.serving.RLock()
	defer s.serving.RUnlock()
	r, err := http.NewRequest(http.MethodGet, s.url+"/count.php", nil)
	if err != nil {
		return 0, err
	}
	r.AddCookie(&http.Cookie{Name: "PHPSESSID", Value: id})
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	var page struct {
		N  int
		ID string
	}
	if err != nil || json.Unmarshal(body, &page) != nil || page.ID != id {
		return 0, fmt.Errorf("%v: %.500s", err, body)
	}
	return page.N, nil
}

// visitor visits a site again and again until stop is closed. No visit may be lost.
func (s *site) visitor(t *testing.T, id string, from int, stop chan struct{}) (n int) {
	for n = from; ; n++ {
		select {
		case <-stop:
			return n
		default:
		}
		if got, err := s.visit(id); err != nil || got != n+1 {
			t.Errorf("%s: visit %d is counted as %d: %v", id, n+1, got, err)
			return n
		}
	}
}

// command starts the operator's command. Its output is in the log of the process.
func command(t *testing.T, d *harness.Daemon, args ...string) *harness.Process {
	t.Helper()
	cmd := exec.Command(harness.Program, append(args, "--user", harness.WorkerName(t))...)
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+d.Socket(), "COATCHECK_DATA="+d.Path("data"))
	return harness.StartProcess(t, filepath.Join(harness.NewDir(t), "log"), cmd)
}

func ends(t *testing.T, p *harness.Process, want string) {
	t.Helper()
	if code, ended := p.Wait(); code != 0 || !ended || !strings.Contains(p.Log(), want) {
		t.Fatalf("it ended with %d and does not say %q:\n%s", code, want, p.Log())
	}
	t.Log(p.Log())
}

func sid(i int) string { return fmt.Sprintf("session%025d", i) }

// startRedis starts a Redis that php-fpm's workers can use too.
func startRedis(t *testing.T) (*redis.Client, string) {
	t.Helper()
	socket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(socket, 0o777))
	client := redis.NewClient(&redis.Options{Network: "unix", Addr: socket, DB: 2})
	t.Cleanup(func() { client.Close() })
	return client, "unix://" + socket + "?database=2&prefix=SHOP:"
}

// startDaemon starts a daemon, and a site that keeps its sessions there.
func startDaemon(t *testing.T) (d *harness.Daemon, url string) {
	t.Helper()
	d = harness.StartDaemon(t, "data = 'DIR/data'\n"+harness.ForWorkers())
	ini := append(d.SessionIni(), "session.use_strict_mode=1")
	return d, harness.StartPool(t, harness.NewDir(t), harness.PHP{Ini: ini, Workers: 8}).Web.URL
}

// TestAnImportLogsNobodyOut imports 20,000 sessions from a Redis that serves a site with phpredis.
// The site then changes to the daemon. Every visit is counted, a visitor who logged out stays so,
// and all sessions keep their lifetimes. The export back finds the same sessions.
func TestAnImportLogsNobodyOut(t *testing.T) {
	const sessions, visitors = 20_000, 6
	old, address := startRedis(t)
	_, err := old.Pipelined(t.Context(), func(p redis.Pipeliner) error {
		for i := range sessions {
			p.Set(t.Context(), "SHOP:"+sid(i), fmt.Sprintf("n|i:%d;x|s:300:\"%300d\";", i, i), time.Hour)
		}
		p.Set(t.Context(), "SHOP:"+sid(300)+"_LOCK", "token", time.Hour) // as phpredis makes them
		p.HSet(t.Context(), "SHOP:hash", "a", "b")
		return nil
	})
	harness.Must(t, err)
	d, url := startDaemon(t)
	phpredis := harness.StartPool(t, harness.NewDir(t), harness.PHP{Extensions: true, Workers: 8, Ini: []string{
		"session.save_handler=redis", `session.save_path="` + address + `"`, "redis.session.locking_enabled=1",
		"session.use_strict_mode=1", "session.gc_maxlifetime=3600", "auto_prepend_file=" + harness.Scripts + "/prepend.php",
	}})
	s := &site{url: phpredis.Web.URL}
	stop := make(chan struct{})
	var visiting sync.WaitGroup
	for i := range visitors {
		visiting.Go(func() {
			if n := s.visitor(t, sid(i), i, stop); n < i+2 {
				t.Errorf("visitor %d came only %d times", i, n-i)
			}
		})
	}

	ends(t, command(t, d, "import", "--dry-run", address), fmt.Sprintf("%d to copy", sessions))
	move := command(t, d, "import", address)
	for stored := int64(-1); !strings.Contains(move.Log(), "reload php-fpm"); {
		harness.Eventually(t, harness.Patience, "the copy goes on", func() (bool, string) {
			n := harness.Field(t, d.Ask("server.status"), "sessions").(int64)
			goesOn := n > stored || strings.Contains(move.Log(), "reload php-fpm")
			stored = max(n, stored)
			return goesOn, move.Log()
		})
	}
	harness.Must(t, old.Del(t.Context(), "SHOP:"+sid(100)).Err()) // logs out
	harness.Must(t, old.Set(t.Context(), "SHOP:"+sid(sessions), "n|i:7;", time.Hour).Err())
	s.change(url)
	ends(t, move, "1 removed")
	for i, want := range map[int]int{100: 0, sessions: 8, sessions - 1: sessions} {
		if want == 0 {
			if len(d.Ask("server.sessions", "id", sid(i)).([]any)) != 0 {
				t.Error("a visitor who logged out is logged in again")
			}
		} else if n, err := s.visit(sid(i)); n != want {
			t.Errorf("session %d: visit %d, want %d: %v", i, n, want, err)
		}
	}
	close(stop)
	visiting.Wait()
	if n := harness.Field(t, d.Ask("server.status"), "sessions"); n != int64(sessions) {
		t.Errorf("%v sessions", n)
	}
	list := d.Ask("server.sessions", "id", sid(500)).([]any)
	if left := harness.Field(t, list[0], "ttl_ms").(int64); left < 1800_000 || left > 3600_000 {
		t.Errorf("an unused session lives for %d ms", left)
	}

	back, address := startRedis(t)
	ends(t, command(t, d, "export", address), fmt.Sprintf("%d sessions copied", sessions))
	if got := back.Get(t.Context(), "SHOP:"+sid(sessions)).Val(); !strings.HasPrefix(got, "n|i:8;") {
		t.Errorf("an exported session has %q", got)
	}
	if left := back.TTL(t.Context(), "SHOP:"+sid(500)).Val(); left < 30*time.Minute || left > time.Hour {
		t.Errorf("it lives for %s", left)
	}
}

// TestAnImportKeepsWhatIsNewer repeats an import after the site has changed to the daemon.
func TestAnImportKeepsWhatIsNewer(t *testing.T) {
	old, address := startRedis(t)
	harness.Must(t, old.Set(context.Background(), "SHOP:"+sid(1), "n|i:1;", 10*time.Minute).Err())
	d, url := startDaemon(t)
	ends(t, command(t, d, "import", "--once", address), "1 copied")
	s := &site{url: url}
	if n, err := s.visit(sid(1)); n != 2 {
		t.Fatalf("visit %d: %v", n, err)
	}
	ends(t, command(t, d, "import", "--once", address), "1 not copied")
	if n, err := s.visit(sid(1)); n != 3 {
		t.Errorf("visit %d: %v", n, err)
	}
}

// TestAnImportReadsFilesAndMemcached takes sessions that other handlers of PHP have written, and
// writes some that they can read.
func TestAnImportReadsFilesAndMemcached(t *testing.T) {
	port := fmt.Sprint(20_000 + os.Getpid()%10_000)
	dir := harness.NewDir(t)
	harness.GiveToWorkers(t, dir)
	cache := exec.Command(harness.Find(t, "memcached"), "-l", "127.0.0.1", "-p", port, "-u", "nobody")
	harness.StartProcess(t, filepath.Join(harness.NewDir(t), "log"), cache)
	d, url := startDaemon(t)
	// PHP would not take this file, because it belongs to another user.
	if os.Getuid() == 0 {
		harness.Must(t, os.WriteFile(filepath.Join(dir, "sess_planted"), []byte("n|i:1;"), 0o644))
	}
	for _, old := range []struct{ handler, path, address string }{
		{"files", dir, dir},
		{"memcached", "127.0.0.1:" + port, "memcached://127.0.0.1:" + port},
	} {
		t.Run(old.handler, func(t *testing.T) {
			pool := harness.StartPool(t, harness.NewDir(t), harness.PHP{Extensions: true, Ini: []string{
				"session.save_handler=" + old.handler, `session.save_path="` + old.path + `"`,
				"auto_prepend_file=" + harness.Scripts + "/prepend.php",
			}})
			before, after := &site{url: pool.Web.URL}, &site{url: url}
			id := "from" + old.handler + sid(1)
			harness.Eventually(t, harness.Patience, "the old handler works", func() (bool, string) {
				n, err := before.visit(id)
				return n == 2, fmt.Sprint(n, err)
			})
			ends(t, command(t, d, "import", "--once", "--save-path", "", old.address), "1 copied")
			if n, err := after.visit(id); n != 3 {
				t.Errorf("visit %d: %v", n, err)
			}
			ends(t, command(t, d, "export", "--save-path", "", old.address), " copied")
			if n, err := before.visit(id); n != 4 {
				t.Errorf("visit %d: %v", n, err)
			}
		})
	}
}
