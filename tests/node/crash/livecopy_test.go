package crash

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestLiveCopy_StartsWithEarlierSessions(t *testing.T) {
	check.Slow(t)
	harness.SkipAgentRun(t, "only a standalone daemon starts from such a copy")
	t.Parallel()
	d := harness.StartDaemon(t, "data = 'DIR/data'")
	var written atomic.Int64
	var writer sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer writer.Wait()
	defer stop()
	c := d.Dial("s")
	writer.Go(func() {
		for ctx.Err() == nil {
			params := harness.Params("id", fmt.Sprint(written.Load()), "data", "user", "ttl_ms", 3_600_000)
			if _, err := c.Call(t.Context(), "session.import", params); err != nil {
				t.Error(err)
				return
			}
			written.Add(1)
		}
	})
	awaitWrites := func() int64 {
		start := written.Load()
		harness.Eventually(t, time.Minute, "more sessions are written", func() (bool, string) { return written.Load() > start+50, "" })
		return start
	}
	for tool, script := range map[string]string{
		"tar":   `{ tar -c $files || [ $? = 1 ]; } | tar -x -C "$copy"`, // 1 means that a file has changed
		"cp":    `cp -a $files "$copy"`,
		"rsync": `rsync -a $files "$copy"`,
	} {
		for _, order := range [][]string{{"journal-*", "[A-Z]*"}, {"[A-Z]*", "journal-*"}} {
			restored := harness.NewDaemon(t, "data = 'DIR/data'")
			awaitWrites()
			var before int64
			for i, files := range order {
				if count := awaitWrites(); i == 0 {
					before = count
				}
				cmd := exec.Command("sh", "-ec", `mkdir -pm 700 "$copy"; `+script)
				cmd.Dir = d.Path("data")
				cmd.Env = append(cmd.Environ(), "LC_ALL=C", "files="+files, "copy="+restored.Path("data"))
				if output, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v: %s", tool, err, output)
				}
			}
			restored.Start()
			restored.AwaitLog("copied from a running daemon")
			if n := restored.Metric("coatcheck_sessions"); n < float64(before) {
				t.Errorf("%s %v: the copy has %v of %d earlier sessions", tool, order, n, before)
			}
			restored.Stop()
		}
	}
}
