package redis

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// withPassword returns the setting that requires the password "secret".
func withPassword(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "password")
	harness.Must(t, os.WriteFile(path, []byte("secret\n"), 0o600))
	return "resp_password_file = '" + path + "'"
}

// authScripts each run on a new connection. They are short, because only coatcheck disconnects a
// client after five failures.
var authScripts = []string{
	"GET k; PING; FOO; HELLO; HELLO 3; HELLO 3 SETNAME me; GET k; MULTI",
	"AUTH secret; SET k v; GET k; AUTH wrong; GET k; RESET; GET k; AUTH secret; GET k",
	"AUTH default secret; PING; AUTH default wrong; PING",
	"AUTH wrong; AUTH Secret; AUTH secrets; AUTH default wrong; PING; AUTH secret; PING",
	"AUTH nobody secret; AUTH DEFAULT secret; AUTH secret secret; AUTH default; PING",
	"AUTH; AUTH default secret extra; PING",
	"HELLO 3 AUTH default secret SETNAME me; CLIENT GETNAME; GET missing; RESET; GET missing",
	"HELLO 2 AUTH default secret; GET missing; HELLO 3 AUTH default wrong; GET missing",
	"HELLO 3 AUTH default wrong; HELLO 3 AUTH nobody secret; HELLO 3 AUTH secret; GET missing",
	"HELLO 4 AUTH default secret; PING",
	"AUTH secret; MULTI; PING; EXEC; QUIT",
}

func compareAuth(t *testing.T, ours, theirs string) {
	t.Helper()
	reply := func(c *client, args []string) string {
		r := c.Do(args...)
		if args[0] == "HELLO" && r.Kind != '-' {
			return string(r.Kind) // the fields identify the server
		}
		return strings.Replace(abridgeUnknown(r).String(), "HELLO <proto> ", "HELLO ", 1) // added in Redis 7.2
	}
	for _, script := range authScripts {
		actual, control := dial(t, ours), dial(t, theirs)
		for command := range strings.SplitSeq(script, "; ") {
			args := strings.Fields(command)
			if got, want := reply(actual, args), reply(control, args); got != want {
				t.Errorf("%q of %q: %s, but Redis replies %s", command, script, got, want)
			}
		}
	}
}

func TestAuth_MatchesRequirepass(t *testing.T) {
	e := startEndpoint(t, withPassword(t))
	control := harness.StartRedis(t)
	dial(t, control).expect("config set requirepass secret → +OK")
	compareAuth(t, e.resp, control)
	e.AwaitLog("authentication failed")
	e.Stop() // flushes the log
	if log := e.Log(); strings.Contains(log, "wrong") || strings.Contains(log, "secret") {
		t.Errorf("password leaked to the log: %s", log)
	}
}

func TestAuth_MatchesRedisWithoutPassword(t *testing.T) {
	compareAuth(t, startEndpoint(t).resp, harness.StartRedis(t))
}
