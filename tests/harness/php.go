package harness

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/tools/demoserver"
)

// PHP describes a php-fpm pool and the scripts that it runs. In all lines, DIR stands for the
// pool's directory.
type PHP struct {
	Workers    int      // 0: 4
	Ini        []string // lines of php.ini
	Conf       []string // lines of the pool's configuration
	Docroot    string   // empty: Scripts
	Fallback   string   // the script for paths that have no file; empty: none
	Extensions bool     // load the extensions that are installed on this machine
}

// Pool is a php-fpm with a web server in front of it. A worker that crashes fails the test.
type Pool struct {
	*Process
	Web     *httptest.Server
	Crashes atomic.Int32 // that the test causes
}

// NeedPHP skips the test if php-fpm or the extension is missing.
func NeedPHP(t testing.TB) {
	t.Helper()
	Find(t, "php8.2", "php")
	Find(t, "php-fpm8.2", "php-fpm")
	if Extension == "" {
		Missing(t, "the extension is not built: run make ext")
	}
}

// SessionIni returns the lines of php.ini that keep sessions in the daemon, and that show every
// error in the page. The output is buffered, so that a script can start several sessions.
func (d *Daemon) SessionIni() []string {
	return []string{
		"extension=" + Extension, "session.save_handler=coatcheck", `session.save_path="unix://` + d.Socket() + `"`,
		"coatcheck.socket=" + d.Socket(), "auto_prepend_file=" + filepath.Join(Scripts, "prepend.php"),
		"output_buffering=On", "error_reporting=E_ALL", "display_errors=On", "html_errors=Off", "log_errors=Off",
		"session.gc_probability=0", "memory_limit=256M", "opcache.enable=Off",
	}
}

// StartPool starts php-fpm with its files in dir, and waits until it answers. It listens on
// DIR/fpm.sock. Start it after its daemon: it then stops first, and its workers can still store
// their sessions.
func StartPool(t testing.TB, dir string, p PHP) *Pool {
	t.Helper()
	NeedPHP(t)
	if p.Workers == 0 {
		p.Workers = 4
	}
	if p.Docroot == "" {
		p.Docroot = Scripts
	}
	ini, conf, log := filepath.Join(dir, "php.ini"), filepath.Join(dir, "fpm.conf"), filepath.Join(dir, "fpm.log")
	lines := []string{
		"[global]", "error_log=" + log, "daemonize=no", "rlimit_core=0",
		"[test]", "listen=DIR/fpm.sock", "listen.mode=0600", "listen.backlog=511",
		"pm=static", fmt.Sprintf("pm.max_children=%d", p.Workers), "ping.path=/ping", "catch_workers_output=yes",
	}
	if Worker != nil {
		lines = append(lines, "user="+Worker.Username, "group="+Worker.Gid)
	}
	for file, lines := range map[string][]string{ini: p.Ini, conf: append(lines, p.Conf...)} {
		text := strings.ReplaceAll(strings.Join(lines, "\n")+"\n", "DIR", dir)
		Must(t, os.WriteFile(file, []byte(text), 0o644))
	}
	cmd := exec.Command(Find(t, "php-fpm8.2", "php-fpm"), "-F", "-y", conf, "-c", ini)
	cmd.Env = Environment()
	if !p.Extensions {
		cmd.Env = append(cmd.Env, "PHP_INI_SCAN_DIR=")
	}
	pool := new(Pool)
	t.Cleanup(func() { pool.findCrashes(t) }) // after the end of php-fpm
	pool.Process = StartProcess(t, log, cmd)
	address := "unix:" + filepath.Join(dir, "fpm.sock")
	handler := pool.serve(t, demoserver.Config{FPMAddress: address, Docroot: p.Docroot, Fallback: p.Fallback})
	Eventually(t, Patience, "php-fpm answers its ping", func() (bool, string) {
		err := handler.Ping(context.Background())
		return err == nil, fmt.Sprint(err, "\n", pool.Tail())
	})
	return pool
}

func (p *Pool) findCrashes(t testing.TB) {
	t.Helper()
	for _, signal := range []string{"SIGSEGV", "SIGABRT", "SIGBUS"} {
		if n := strings.Count(p.Log(), signal); n > int(p.Crashes.Load()) {
			t.Errorf("workers ended %d times by %s; the test caused %d crashes:\n%s", n, signal, p.Crashes.Load(), p.Tail())
		}
	}
}

// serve starts the web server, without the daemon, so that it answers while the daemon is down. It
// writes to the log of php-fpm.
func (p *Pool) serve(t testing.TB, c demoserver.Config) *demoserver.Handler {
	t.Helper()
	log, err := os.OpenFile(p.log, os.O_APPEND|os.O_WRONLY, 0)
	Must(t, err)
	c.Logger = slog.New(slog.NewTextHandler(log, nil))
	handler, err := demoserver.Open(c)
	Must(t, err)
	p.Web = httptest.NewServer(handler)
	t.Cleanup(func() {
		p.Web.CloseClientConnections()
		p.Web.Close()
		handler.Close()
		log.Close()
	})
	return handler
}
