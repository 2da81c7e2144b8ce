package crash

import (
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A cgroup that has used up its quota stops the daemon like this.
func TestStarvedCPU_SkipsNoSync(t *testing.T) {
	check.Exhaustive(t)
	memory, err := os.MkdirTemp("/dev/shm", "coatcheck-test-")
	check.Must(t, err)
	t.Cleanup(func() { os.RemoveAll(memory) })
	d := harness.StartDaemon(t, "data = '"+memory+"'")
	done := make(chan struct{})
	var writers sync.WaitGroup
	for key := range 64 {
		c := d.Dial("s")
		writers.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					_, _ = c.Call(t.Context(), "kv.incr_by", harness.Params("key", strconv.Itoa(key), "delta", 1)) // the metrics tell
				}
			}
		})
	}
	for range 30 {
		<-time.After(20 * time.Millisecond)
		d.Signal(syscall.SIGSTOP)
		<-time.After(150 * time.Millisecond)
		d.Signal(syscall.SIGCONT)
	}
	close(done)
	writers.Wait()
	synced, skipped := d.Metric("coatcheck_journal_fsync_seconds_count"), d.Metric("coatcheck_journal_unsynced_responses_total")
	if synced < 100 || skipped > 0 {
		t.Errorf("%v responses did not wait, beside %v syncs", skipped, synced)
	}
}
