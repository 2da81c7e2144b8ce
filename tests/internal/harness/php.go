package harness

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// PoolConfig configures a php-fpm pool. In Ini and Conf, DIR expands to the pool's directory.
type PoolConfig struct {
	Workers    int      // defaults to 4
	Ini        []string // lines of php.ini
	Conf       []string // lines of the pool's configuration
	Docroot    string   // defaults to Scripts
	Fallback   string   // optional front controller for paths that match no script
	Extensions bool     // load the extensions that are installed on this machine
	Wrapper    []string // optional command prefix, such as nsenter
}

// Pool is a php-fpm pool behind an HTTP server. An unexpected worker crash fails the test.
type Pool struct {
	*Process
	Web             *httptest.Server
	ExpectedCrashes atomic.Int32 // number of crashes that the test causes deliberately

	confPath string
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

// CopyPackages copies the Composer client and session handler to dir, for workers that have no
// access to the checkout. Scripts load them with dir/tests/compat/packages/bootstrap.php.
func CopyPackages(t testing.TB, dir string) {
	t.Helper()
	for _, source := range []string{"composer/client", "composer/session-handler", "tests/compat/packages"} {
		Must(t, os.CopyFS(filepath.Join(dir, source), os.DirFS(filepath.Join(Root, source))))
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
	ini, conf, logPath := filepath.Join(dir, "php.ini"), filepath.Join(dir, "fpm.conf"), filepath.Join(dir, "fpm.log")
	lines := []string{
		"[global]", "error_log=" + logPath, "daemonize=no", "rlimit_core=0",
		"[test]", "listen=DIR/fpm.sock", "listen.mode=0600", "listen.backlog=511",
		"pm=static", fmt.Sprintf("pm.max_children=%d", p.Workers), "ping.path=/ping", "catch_workers_output=yes",
	}
	if Worker != nil {
		lines = append(lines, "user="+Worker.Username, "group="+Worker.Gid)
	}
	for file, lines := range map[string][]string{ini: p.Ini, conf: append(lines, p.Conf...)} {
		text := strings.NewReplacer("TMPDIR", "TMPDIR", "DIR", dir).Replace(strings.Join(lines, "\n") + "\n")
		Must(t, os.WriteFile(file, []byte(text), 0o644))
	}
	command := slices.Concat(p.Wrapper, []string{check.RequireFPM(t), "-F", "-R", "-y", conf, "-c", ini})
	cmd := exec.Command(command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} // the workers would survive SIGKILL
	cmd.Env = Environment()
	if !p.Extensions {
		cmd.Env = append(cmd.Env, "PHP_INI_SCAN_DIR=")
	}
	pool := &Pool{confPath: conf}
	t.Cleanup(func() { pool.checkCrashes(t) }) // runs after php-fpm has exited
	pool.Process = StartProcess(t, logPath, cmd)
	pool.startHTTPServer(t, &FastCGI{Socket: filepath.Join(dir, "fpm.sock"), Docroot: p.Docroot, Fallback: p.Fallback})
	pinger := &http.Client{Timeout: Timeout, Transport: &FastCGI{Socket: filepath.Join(dir, "fpm.sock")}}
	Eventually(t, Timeout, "php-fpm responds to a ping", func() (bool, string) {
		response, err := pinger.Get("http://php-fpm/ping")
		if err != nil {
			return false, fmt.Sprint(err, "\n", pool.Tail())
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK, fmt.Sprint("status ", response.StatusCode)
	})
	return pool
}

// GracefulReload is a line for PoolConfig.Conf that lets running requests finish during Reload.
const GracefulReload = "[global]\nprocess_control_timeout=60\n[test]"

// Reload adds lines to the pool's configuration, and makes php-fpm begin to reload it.
func (p *Pool) Reload(t testing.TB, lines ...string) {
	t.Helper()
	conf, err := os.ReadFile(p.confPath)
	Must(t, err)
	Must(t, os.WriteFile(p.confPath, fmt.Appendln(conf, strings.Join(lines, "\n")), 0o644))
	const message = "Reloading in progress"
	earlierReloads := strings.Count(p.Log(), message)
	p.Signal(syscall.SIGUSR2)
	Eventually(t, Timeout, "php-fpm reloads", func() (bool, string) {
		return strings.Count(p.Log(), message) > earlierReloads, p.Tail()
	})
}

func (p *Pool) checkCrashes(t testing.TB) {
	t.Helper()
	for _, signal := range []string{"SIGSEGV", "SIGABRT", "SIGBUS"} {
		if n := strings.Count(p.Log(), signal); n > int(p.ExpectedCrashes.Load()) {
			t.Errorf("%d workers died of %s, want at most %d:\n%s", n, signal, p.ExpectedCrashes.Load(), p.Tail())
		}
	}
}

// startHTTPServer starts an in-process front end that shares php-fpm's log file. If a worker dies,
// it responds with status 502, or aborts the response if that has begun.
func (p *Pool) startHTTPServer(t testing.TB, fpm *FastCGI) {
	t.Helper()
	logFile, err := os.OpenFile(p.log, os.O_APPEND|os.O_WRONLY, 0)
	Must(t, err)
	fpm.Stderr = logFile
	p.Web = httptest.NewServer(&httputil.ReverseProxy{
		Transport: fpm,
		ErrorLog:  log.New(logFile, "", log.LstdFlags),
		Rewrite: func(r *httputil.ProxyRequest) { // restores what a proxy sanitizes
			r.Out.Header = r.In.Header.Clone()
			r.Out.URL.RawQuery = r.In.URL.RawQuery
		},
	})
	t.Cleanup(func() {
		// A client retries a request whose connection is closed, and Close would wait for the retry.
		p.Web.Listener.Close()
		p.Web.CloseClientConnections()
		p.Web.Close()
		logFile.Close()
	})
}
