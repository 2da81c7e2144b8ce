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
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// PoolConfig configures a php-fpm pool. In Ini and Conf, DIR expands to the pool's directory.
type PoolConfig struct {
	Workers    int      // defaults to 4
	Ini        []string // lines of php.ini
	Conf       []string // lines of the pool's configuration
	Docroot    string   // defaults to Scripts
	Fallback   string   // optional front controller for paths that match no file
	Extensions bool     // load the extensions that are installed on this machine
}

// Pool is a php-fpm pool behind an HTTP server. An unexpected worker crash fails the test.
type Pool struct {
	*Process
	Web             *httptest.Server
	ExpectedCrashes atomic.Int32 // number of crashes that the test causes deliberately
}

// RequirePHP skips the test if php-fpm or the extension is missing.
func RequirePHP(t testing.TB) {
	t.Helper()
	check.RequireProgram(t, "php")
	check.RequireFPM(t)
	if Extension == "" {
		check.SkipUnlessCI(t, "the extension is not built: run make ext")
	}
}

// SessionIni returns php.ini lines that store sessions in the daemon and display all errors. Output
// is buffered so that a script can start several sessions.
func (d *Daemon) SessionIni() []string {
	return []string{
		"extension=" + Extension, "session.save_handler=coatcheck", `session.save_path="unix://` + d.Socket() + `"`,
		"coatcheck.socket=" + d.Socket(), "auto_prepend_file=" + filepath.Join(Scripts, "prepend.php"),
		"output_buffering=On", "error_reporting=E_ALL", "display_errors=On", "html_errors=Off", "log_errors=Off",
		"session.gc_probability=0", "memory_limit=256M", "opcache.enable=Off",
	}
}

// StartPool starts php-fpm on DIR/fpm.sock and waits until it is ready. Call it after starting the
// daemon: cleanup runs in reverse order, so exiting workers can still write their sessions.
func StartPool(t testing.TB, dir string, p PoolConfig) *Pool {
	t.Helper()
	RequirePHP(t)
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
	cmd := exec.Command(check.RequireFPM(t), "-F", "-R", "-y", conf, "-c", ini)
	cmd.Env = Environment()
	if !p.Extensions {
		cmd.Env = append(cmd.Env, "PHP_INI_SCAN_DIR=")
	}
	pool := new(Pool)
	t.Cleanup(func() { pool.checkCrashes(t) }) // runs after php-fpm has exited
	pool.Process = StartProcess(t, log, cmd)
	address := "unix:" + filepath.Join(dir, "fpm.sock")
	handler := pool.startHTTPServer(t, demoserver.Config{FPMAddress: address, Docroot: p.Docroot, Fallback: p.Fallback})
	Eventually(t, Timeout, "php-fpm responds to a ping", func() (bool, string) {
		err := handler.Ping(context.Background())
		return err == nil, fmt.Sprint(err, "\n", pool.Tail())
	})
	return pool
}

func (p *Pool) checkCrashes(t testing.TB) {
	t.Helper()
	for _, signal := range []string{"SIGSEGV", "SIGABRT", "SIGBUS"} {
		if n := strings.Count(p.Log(), signal); n > int(p.ExpectedCrashes.Load()) {
			t.Errorf("%d workers died of %s, want at most %d:\n%s", n, signal, p.ExpectedCrashes.Load(), p.Tail())
		}
	}
}

// startHTTPServer starts an in-process front end that shares php-fpm's log file.
func (p *Pool) startHTTPServer(t testing.TB, c demoserver.Config) *demoserver.Handler {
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
