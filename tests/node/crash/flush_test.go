package crash

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Without padding, each sync also commits the journal of ext4, which flushes the device twice.
func TestSync_FlushesDeviceOnce(t *testing.T) {
	check.Slow(t)
	check.RequireRoot(t, "mount file systems")
	harness.SkipAgentRun(t, "no client can observe a flush")
	dir := harness.NewDir(t)
	disk := harness.MountDiskAt(t, dir, 128<<20)
	d := harness.NewDaemon(t, "journal.fsync = \"always\"\n")
	d.Env = append(d.Env, "COATCHECK_DATA="+filepath.Join(dir, "data"))
	d.Start()

	// The padding is renewed several times. Counting for each write separates the syncs of the
	// segment from those of the watermark, whose number depends on the speed of the machine.
	const writes = 1000
	writesByFlushes := map[int]int{}
	start := time.Now()
	for i := range writes {
		before := disk.CountFlushes()
		d.MustCall("kv.set", "key", "k", "value", fmt.Sprint(i, strings.Repeat("v", 900)))
		writesByFlushes[disk.CountFlushes()-before]++
	}
	elapsed := time.Since(start)
	t.Logf("writes by their number of flushes, in %s: %v", elapsed, writesByFlushes)

	if unflushed := writesByFlushes[0]; unflushed > 0 {
		t.Errorf("%d writes were acknowledged without a flush", unflushed)
	}
	const (
		maxForPadding = 10
		maxPerSecond  = 10 // for the watermark, and the periodic commits of ext4
	)
	allowed := maxForPadding + maxPerSecond*(1+int(elapsed.Seconds()))
	allowed = min(allowed, writes/2) // however slow the machine, two flushes must not be the rule
	if others := writes - writesByFlushes[1]; others > allowed {
		t.Errorf("%d of %d writes did not take exactly one flush, want at most %d", others, writes, allowed)
	}
}
