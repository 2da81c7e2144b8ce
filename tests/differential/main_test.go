// Package differential runs the same requests through php-fpm with PHP's files handler, the
// extension and the Composer handler, and compares the results. The intended differences are listed
// in docs/reference/compatibility.md.
package differential

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// handler is a PHP session handler.
type handler string

const (
	files     handler = "files"
	extension handler = "extension"
	composer  handler = "composer"
)

// copySources copies the PHP code to a directory that every pool user can read.
var copySources = sync.OnceValue(func() error {
	for _, dir := range []string{
		"composer/client", "composer/session-handler", "tests/packages", "tests/differential/www",
	} {
		source := os.DirFS(filepath.Join(harness.Root, dir))
		if err := os.CopyFS(filepath.Join(harness.Dir, dir), source); err != nil {
			return err
		}
	}
	return nil
})

func docroot() string { return filepath.Join(harness.Dir, "tests/differential/www") }

// startPool starts php-fpm with a session handler. The files handler ignores the daemon.
func startPool(t *testing.T, h handler, daemon *harness.Daemon, php harness.PoolConfig) *harness.Pool {
	t.Helper()
	harness.Must(t, copySources())
	ini := []string{
		"output_buffering=On", "error_reporting=E_ALL", "display_errors=On", "html_errors=Off",
		"log_errors=Off", "session.gc_probability=0", "zend_extension=opcache",
		"opcache.file_update_protection=0",
	}
	switch h {
	case files:
	case extension:
		ini = append(ini, "extension="+harness.Extension, "session.save_handler=coatcheck",
			"coatcheck.socket="+daemon.Socket())
	case composer:
		ini = append(ini, "auto_prepend_file="+docroot()+"/register.php",
			"coatcheck.socket="+daemon.Socket())
	}
	php.Ini = append(ini, php.Ini...)
	php.Docroot = docroot()
	return harness.StartPool(t, harness.NewDir(t), php)
}

const daemonSettings = "socket_mode = '0666'\ndata = 'DIR/data'\n"

var clusterCount atomic.Int64

// startCluster starts one node for each element of settings, and waits until all are ready.
func startCluster(t *testing.T, settings ...string) []*harness.Daemon {
	t.Helper()
	secret := filepath.Join(harness.NewDir(t), "secret")
	harness.Must(t, os.WriteFile(secret, []byte(strings.Repeat("test secret ", 4)), 0o600))
	subnet := fmt.Sprintf("127.%d.%d", 192+os.Getpid()%63, clusterCount.Add(1))
	var nodes []*harness.Daemon
	for i, extra := range settings {
		node := harness.NewDaemon(t, daemonSettings+extra+fmt.Sprintf(`
[cluster]
name = 'node%[1]d'
bootstrap_expect = %[2]d
cluster_id = 'differential'
secret_file = '%[3]s'
join = ['%[4]s.1:7946']
bind = '%[4]s.%[1]d:7946'
advertise = '%[4]s.%[1]d:7946'
peer_bind = '%[4]s.%[1]d:7947'
`, i+1, len(settings), secret, subnet))
		node.Launch()
		t.Cleanup(node.Kill)              // a graceful stop would wait for a leadership transfer
		node.AwaitLog("journal replayed") // a node that joins any earlier backs off for 10 s
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		harness.Eventually(t, harness.Timeout, "the node is ready", func() (bool, string) {
			node.MustBeRunning()
			status, body := node.TryAdminGet("/readyz")
			return status == 200 && node.TryMetrics()["coatcheck_cluster_groups_led"] > 0, body
		})
	}
	return nodes
}

// newSharedDir returns a directory in which every user can create files, like PHP's default.
func newSharedDir(t *testing.T) string {
	t.Helper()
	dir := harness.NewDir(t)
	harness.Must(t, os.Chmod(dir, 0o777|os.ModeSticky))
	return dir
}
