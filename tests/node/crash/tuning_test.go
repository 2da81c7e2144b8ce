package crash

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestPadding_CostsNoWriteUnderFileSizeLimit(t *testing.T) {
	harness.SkipAgentRun(t, "an agent has no journal")
	t.Parallel()
	d := harness.StartDaemon(t, "data = 'DIR/data'\njournal.fsync = 'always'")
	const limit = 100 << 10 // less than the padding
	harness.Must(t, unix.Prlimit(d.PID(), unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: limit, Max: limit}, nil))
	d.MustCall("kv.set", "key", "k", "value", "v")
}

func TestTimerSlack_NeedsSecondCPU(t *testing.T) {
	check.RequireRoot(t, "read another process's timer slack")
	harness.SkipAgentRun(t, "no client can observe it")
	t.Parallel()
	for cpus, wantSlack := range map[string]bool{"1": false, "2": true} {
		d := harness.NewDaemon(t, "")
		d.Env = []string{"GOMAXPROCS=" + cpus}
		d.Start()
		slack, err := os.ReadFile(fmt.Sprintf("/proc/%d/timerslack_ns", d.PID()))
		harness.Must(t, err)
		if hasSlack := string(slack) == "1000000\n"; hasSlack != wantSlack {
			t.Errorf("with %s CPUs, the timer slack is %q ns", cpus, slack)
		}
	}
}
