package harness

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// StartPostgreSQL starts an empty database server without a network port and returns the directory
// of its socket. The user postgres has no password.
func StartPostgreSQL(t testing.TB) string {
	t.Helper()
	debianPaths, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	Must(t, err)
	initdb := check.RequireProgram(t, append([]string{"initdb"}, debianPaths...)...)
	dir := NewDir(t)
	MkdirForWorkers(t, dir)
	command := func(program string, args ...string) *exec.Cmd {
		cmd := exec.Command(program, append(args, "-D", filepath.Join(dir, "db"))...)
		cmd.Dir = dir
		return AsWorker(t, cmd)
	}
	if out, err := command(initdb, "--no-sync", "--no-locale", "--auth=trust", "--username=postgres").CombinedOutput(); err != nil {
		t.Fatalf("initialize PostgreSQL: %v\n%s", err, out)
	}
	server := command(filepath.Join(filepath.Dir(initdb), "postgres"), "-k", dir, "-h", "", "-c", "fsync=off")
	StartProcess(t, filepath.Join(dir, "db.log"), server).AwaitOutput(t, "ready to accept connections")
	return dir
}
