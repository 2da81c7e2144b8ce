package redis

import (
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// expectBulkScenario runs a scenario of bulk.php with each PHP client.
func expectBulkScenario(t *testing.T, socket, scenario, want string) {
	t.Helper()
	requirePHP(t, hasPHPRedis, "the redis extension")
	requirePHP(t, hasPredis, "Debian's php-predis")
	for _, client := range []string{"phpredis", "Predis"} {
		t.Run(scenario+"/"+client, func(t *testing.T) {
			got := run(t, "php", "-d", "error_reporting=E_ALL & ~E_DEPRECATED", "-d", "memory_limit=-1", "php/bulk.php", socket, client, scenario)
			if got != want {
				t.Errorf("got %.500q, want %q", got, want)
			}
		})
	}
}

// PHP clients send a whole pipeline before they read, and Nextcloud clears a prefix with one DEL.
func TestBulk_MatchesRedis(t *testing.T) {
	check.Slow(t)
	for name, socket := range map[string]string{"Redis": harness.StartRedis(t), "coatcheck": startEndpoint(t).resp} {
		t.Run(name, func(t *testing.T) {
			expectBulkScenario(t, socket, "long pipeline", "50000")
			expectBulkScenario(t, socket, "many keys", "2")
		})
	}
}

// If the connection were closed, phpredis would continue on database 0.
func TestBulk_OversizedCommandKeepsTheDatabase(t *testing.T) {
	check.Slow(t)
	expectBulkScenario(t, harness.StartRedis(t), "oversized command", "ok ok ok")
	expectBulkScenario(t, startEndpoint(t).resp, "oversized command", "LIMIT LIMIT LIMIT")
}

func TestBulk_PipelineBeyondTheQuotaIsDisconnected(t *testing.T) {
	check.Slow(t)
	e := startEndpoint(t, "limits.max_frame = '64KiB'", "limits.input_buffer = '1MiB'")
	control := harness.StartRedis(t, "--client-output-buffer-limit", "normal 1mb 0 0")
	expectBulkScenario(t, control, "pipeline beyond the quota", "failed")
	expectBulkScenario(t, e.resp, "pipeline beyond the quota", "failed")
	e.AwaitLog("connection closed: input buffer limit reached")
}
