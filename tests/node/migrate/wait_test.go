package migrate

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// slowQuery returns the arguments for a source that takes delay to scan.
func slowQuery(t *testing.T, delay time.Duration) []string {
	rows := filepath.Join(harness.NewDir(t), "rows")
	writeRows(t, rows, formatRow(1))
	return []string{"--timeout", "1m", "--", "sh", "-c", "sleep " + delay.String() + "; cat " + rows}
}

func TestImport_PredictsTheWait(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	d := harness.StartDaemon(t, "")
	source := slowQuery(t, time.Second)
	preview := startCLI(t, d, append([]string{"import", "--dry-run"}, source...)...)
	requireSuccess(t, preview, "1 to copy")
	for _, log := range []string{preview.Log(), startImport(t, d, source...).Log()} {
		match := regexp.MustCompile(`requests will wait for about (\S+ m?s)`).FindStringSubmatch(log)
		if match == nil {
			t.Fatalf("the output has no prediction:\n%s", log)
		}
		// The final pass follows a query that may just have begun.
		if wait, err := time.ParseDuration(strings.ReplaceAll(match[1], " ", "")); err != nil || wait < 2*time.Second {
			t.Errorf("predicted wait = %s, want the time of two queries", match[1])
		}
	}
}

func TestImport_StopsIfRequestsWouldTimeOut(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	d := harness.StartDaemon(t, "")
	source := slowQuery(t, 16*time.Second)
	preview := startCLI(t, d, append([]string{"import", "--dry-run"}, source...)...)
	live := startCLI(t, d, append([]string{"import"}, source...)...)
	offline := startCLI(t, d, append([]string{"import", "--dry-run", "--once"}, source...)...)
	requireFailure(t, preview, "dual writes")
	requireFailure(t, live, "--once")
	requireSuccess(t, offline, "1 to copy")
	requireSessionCount(t, d, 0)
}
