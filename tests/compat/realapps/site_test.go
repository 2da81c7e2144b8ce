//go:build realapps

package realapps

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const workers = 8

// mode selects the session backend. The files handler is the control: it confirms that each
// expectation holds for the application without coatcheck.
type mode string

const (
	withFiles     mode = "files"
	withCoatcheck mode = "coatcheck"
)

var modes = []mode{withFiles, withCoatcheck}

func startDaemon(t *testing.T) *harness.Daemon {
	t.Helper()
	return harness.StartDaemon(t, harness.SocketGroupSetting()+"data = 'DIR/data'\n")
}

// startSite serves docroot with its own nginx, php-fpm pool and session.save_path. It returns the
// path of nginx's socket.
func startSite(t *testing.T, daemon *harness.Daemon, db database, docroot string, m mode, poolConf ...string) string {
	t.Helper()
	dir := harness.NewDir(t)
	harness.MkdirForWorkers(t, filepath.Join(dir, "sessions"))
	harness.MkdirForWorkers(t, filepath.Join(dir, "tmp"))
	errorLog := filepath.Join(dir, "tmp", "php.log")
	ini := []string{
		"session.save_path=DIR/sessions", "sys_temp_dir=DIR/tmp", "mysqli.default_socket=" + db.socket,
		"display_errors=Off", "log_errors=On", "error_log=" + errorLog, "max_execution_time=0",
	}
	if m != withFiles {
		ini = append(ini, "extension="+harness.Extension, "session.save_handler=coatcheck", "coatcheck.socket="+daemon.Socket())
	}
	t.Cleanup(func() { checkErrorLog(t, errorLog) })
	harness.StartPool(t, dir, harness.PoolConfig{Workers: workers, Ini: ini, Conf: poolConf, Docroot: docroot, Extensions: true})
	return harness.StartNginx(t, dir, docroot).Socket
}

var sessionError = regexp.MustCompile(`.*(coatcheck at |coatcheck migration \(\w+\): failed |coatcheck: |session_\w+\(\): |Failed to write session|Fatal error).*`)

func checkErrorLog(t *testing.T, path string) {
	t.Helper()
	log, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return
	}
	harness.Must(t, err)
	for _, line := range sessionError.FindAll(log, 5) {
		t.Errorf("PHP logged: %s", line)
	}
}

// database is a MariaDB server on which the user "tester" has all privileges.
type database struct{ socket string }

const password = "correct-horse-42"

func startDatabase(t *testing.T) database {
	t.Helper()
	db := database{harness.StartMariaDB(t)}
	db.execute(t, "GRANT ALL ON *.* TO tester@localhost IDENTIFIED BY '"+password+"'; CREATE DATABASE "+privateName)
	return db
}

func (db database) execute(t *testing.T, sql string) {
	t.Helper()
	if out, err := db.command("--execute=" + sql).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", sql, err, out)
	}
}

// command prepares a run of the MariaDB client.
func (db database) command(option string) *exec.Cmd {
	return exec.Command("mariadb", "--no-defaults", "--user=root", "--socket="+db.socket, option)
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", program, args, err, out)
	}
}
