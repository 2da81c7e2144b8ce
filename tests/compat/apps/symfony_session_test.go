package apps

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// startSymfonyOnRedis starts the application with RedisSessionHandler, and returns Redis's socket.
func startSymfonyOnRedis(t *testing.T) (*site, string) {
	socket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(socket, 0o777))
	env := map[string]string{"SHOP_SESSIONS": "redis", "REDIS_SOCKET": socket}
	return startSite(t, siteConfig{app: "symfony", workers: 1, env: env}), socket
}

func TestSymfony_NewReleaseDirectoryKeepsSessions(t *testing.T) {
	t.Parallel()
	onRedis, _ := startSymfonyOnRedis(t)
	sites := map[string]*site{"redis": onRedis, "coatcheck": startSite(t, siteConfig{app: "symfony", workers: 1})}
	for name, s := range sites {
		t.Log(name)
		b := s.newBrowser()
		b.expectBody("/count", "1")
		release := s.app + "-2"
		harness.Must(t, os.Rename(s.app, release))
		s.app = release
		s.deploy(s.config.env)
		b.expectBody("/count", "2")
	}
}

func TestSymfony_LocksOutsideKernelUnderWebServer(t *testing.T) {
	t.Parallel()
	const requests = 4
	for _, handler := range []string{"file", "coatcheck"} {
		t.Log(handler)
		s := startSite(t, siteConfig{app: "symfony", workers: requests, env: map[string]string{"SHOP_SESSIONS": handler}})
		b := s.newBrowser()
		b.expectBody("/count", "1")
		var wg sync.WaitGroup
		for range requests {
			wg.Go(func() {
				if _, err := b.get("/legacy?hold=100"); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		b.expectBody("/count", fmt.Sprint(requests+2))
	}
}

// The script runs as the test's user. If that is root, the workers run as another.
func TestSymfony_ConsoleEndsImportedSessions(t *testing.T) {
	t.Parallel()
	s, socket := startSymfonyOnRedis(t)
	alice, bob := s.newBrowser(), s.newBrowser()
	alice.expectBody("/login?user=alice", "regenerated")
	bob.expectBody("/login?user=bob", "regenerated")
	s.runCLI("2 copied", []string{
		"import", "--once", "--format", "symfony", "--user", harness.WorkerName(t), "--prefix", "shop", "unix://" + socket,
	})
	s.deploy(nil)
	for _, b := range []*browser{alice, bob} {
		b.expectBody("/cart", "0") // only refreshes the TTL
	}
	bob.expectBody("/count", "1")

	cmd := exec.Command("php", filepath.Join(s.app, "end-sessions.php"), "alice")
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+s.Socket())
	if output, err := cmd.CombinedOutput(); err != nil || string(output) != "1" {
		t.Fatalf("end-sessions.php: %q, %v; want 1 ended session", output, err)
	}
	if sessions := harness.Field(t, s.MustCall("server.status"), "sessions"); fmt.Sprint(sessions) != "1" {
		t.Errorf("%v sessions are left, want 1", sessions)
	}
	bob.expectBody("/count", "2")
}

// A prefix derived from the directory would differ between the import and a later release's export.
func TestSymfony_MigrationRequiresPrefix(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"import", "export"} {
		cmd := exec.Command(harness.Binary, command, "--format", "symfony", "--user", harness.WorkerName(t), t.TempDir())
		cmd.Env = harness.Environment()
		if output, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(output), "as --prefix") {
			t.Errorf("%s: %v; want an error that asks for --prefix:\n%s", command, err, output)
		}
	}
}
