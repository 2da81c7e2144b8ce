package releases

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// packages names the scripts in php/. Each stores a sample through one package, or reads it back.
var packages = []string{"extension", "client", "session-handler", "laravel", "symfony", "wordpress"}

// site runs those scripts against a daemon.
type site struct {
	t        *testing.T
	daemon   *harness.Daemon
	database string // the socket of WordPress's
}

func newSite(t *testing.T, d *harness.Daemon) *site {
	t.Helper()
	return &site{t: t, daemon: d, database: harness.StartMariaDB(t)}
}

// observations has what a script has read, by name.
type observations map[string]string

// run runs a script with the packages and the extension of a release. action is "write" or "read".
func (s *site) run(release harness.Release, name, action string) (seen observations) {
	s.t.Helper()
	args := []string{
		"-d", "display_errors=1", "-d", "error_reporting=E_ALL", "-d", "session.use_cookies=0", "-d", "session.cache_limiter=",
		"-d", "coatcheck.socket=" + s.daemon.Socket(),
	}
	if name != "session-handler" {
		args = append(args, "-d", "extension="+release.Extension)
	}
	cmd := exec.Command("php", append(args, filepath.Join(harness.Root, "tests/compat/releases/php/run.php"), name, action)...)
	cmd.Dir = harness.NewDir(s.t)
	cmd.Env = append(harness.Environment(), "RELEASE_ROOT="+release.Root, "DATABASE_SOCKET="+s.database)
	// A lock stores its holder's route. The default is the script's path, which names the checkout.
	cmd.Env = append(cmd.Env, "COATCHECK_ROUTE=sample")
	out := mustRun(s.t, cmd)
	if err := json.Unmarshal([]byte(out), &seen); err != nil {
		s.t.Fatalf("%s %s: %v: %s", name, action, err, out)
	}
	return seen
}

// verify ignores what only a later sample has.
func (got observations) verify(t *testing.T, name string, want observations) {
	t.Helper()
	if len(want) == 0 {
		t.Errorf("%s: the sample has no contents", name)
	}
	for what := range want {
		if got[what] != want[what] {
			t.Errorf("%s, %s:\n got %s\nwant %s", name, what, got[what], want[what])
		}
	}
}
