package inspect

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The times are only logged, beside those of a namespace without an import.
func TestLogoutEverywhere_FindsImportsAtAMillionEntries(t *testing.T) {
	check.Exhaustive(t)
	const importers = 50
	sessions := 1_000_000
	if harness.IsAgentRun() {
		sessions = 100_000 // each import waits for a quorum
	}
	d := harness.StartDaemon(t, "memory.limit = '2GiB'\njournal.fsync = 'everysec'\n")
	var imports sync.WaitGroup
	for first := range importers {
		c := d.Dial("s")
		imports.Go(func() {
			for user := first; user < sessions; user += importers {
				data := fmt.Sprintf(`{"_token":"%s","_flash":{"old":[],"new":[]},"login_web":%d}`, strings.Repeat("t", 40), user)
				params := harness.Params("id", fmt.Sprint("id", user), "prefix", "imported", "data", data, "ttl_ms", 3_600_000)
				if _, err := c.Call(t.Context(), "session.import", params); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	imports.Wait()
	c := d.Dial("s")
	times := make(map[string][]time.Duration)
	for user := range 51 {
		label := fmt.Sprint(user)
		c.MustCall("session.commit", "id", label, "prefix", "native", "data", "x", "label", label, "ttl_ms", 600_000)
		for _, prefix := range []string{"imported", "native"} {
			start := time.Now()
			if ended := c.MustCall("session.end", "prefix", prefix, "label", label, "label_key", "login_*", "format", "json"); ended != int64(1) {
				t.Fatalf("%s: %v sessions of user %s were ended, want 1", prefix, ended, label)
			}
			times[prefix] = append(times[prefix], time.Since(start))
		}
	}
	for prefix, all := range times {
		t.Logf("%s: the first search took %v, and the median of the others %v", prefix, all[0], slices.Sorted(slices.Values(all[1:]))[25])
	}
}
