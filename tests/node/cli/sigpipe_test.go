package cli

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestServe_OutlivesTheReaderOfItsLog(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t, "")
	d.Wrapper = []string{"bash", "-c", `exec 2> >(true); wait $!; exec "$0" "$@"`}
	d.Start()
	if code, _ := d.Stop(); code != 0 {
		t.Errorf("the daemon exited with code %d, want 0", code)
	}
}

// A pipeline relies on SIGPIPE to end its writer.
func TestLockRun_LeavesSIGPIPEFatal(t *testing.T) {
	sh := newShell(t)
	r := sh.run("lock", "run", "l", "--", "bash", "-c", `yes | true; echo "${PIPESTATUS[0]}"`)
	sh.check(r, 0, fmt.Sprintln(128+int(syscall.SIGPIPE)), "a pipeline whose reader ends")
}
