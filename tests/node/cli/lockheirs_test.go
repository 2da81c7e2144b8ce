package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// newStep returns a shell command that runs from the return of awaitStart until the test closes the file.
func newStep(t *testing.T) (command string, awaitStart func() *os.File) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	check.Must(t, syscall.Mkfifo(fifo, 0o600))
	return "cat " + fifo, func() (f *os.File) {
		eventually(t, "the step has started", func() (bool, string) {
			var err error
			f, err = os.OpenFile(fifo, os.O_WRONLY|syscall.O_NONBLOCK, 0)
			return err == nil, fmt.Sprint(err)
		})
		t.Cleanup(func() { f.Close() })
		return f
	}
}

func TestLockRun_LastsAsLongAsFlockWould(t *testing.T) {
	for name, test := range map[string]struct {
		flags    []string
		script   string
		signal   syscall.Signal
		restarts bool
		isHeld   bool
	}{
		"terminated script":     {script: "%s; true", signal: syscall.SIGTERM, isHeld: true},
		"killed with a restart": {script: "%s; true", signal: syscall.SIGKILL, restarts: true, isHeld: true},
		"background job":        {script: "%s &", isHeld: true},
		"service":               {flags: []string{"--close"}, script: "%s &"},
	} {
		t.Run(name, func(t *testing.T) {
			sh := newShell(t, "data = 'DIR/data'")
			file := filepath.Join(t.TempDir(), "lock")
			for tool, args := range map[string]func(flags ...string) []string{
				"flock": func(flags ...string) []string { return append(flags, "--nonblock", file) },
				harness.Binary: func(flags ...string) []string {
					return append(append([]string{"lock", "run", "l", "--socket", sh.Socket()}, flags...), "--")
				},
			} {
				isFree := func() bool { return exec.Command(tool, append(args(), "true")...).Run() == nil }
				step, awaitStart := newStep(t)
				job := exec.Command(tool, append(args(test.flags...), "sh", "-c", fmt.Sprintf(test.script, step))...)
				check.Must(t, job.Start())
				running := awaitStart()
				check.Must(t, job.Process.Signal(test.signal))
				_ = job.Wait() // a signal makes it fail
				if test.restarts {
					sh.Restart()
				}
				if isFree() == test.isHeld {
					t.Errorf("%s: held = %t while the step goes on", tool, !test.isHeld)
				}
				running.Close()
				eventually(t, "the lock is released after the step", func() (bool, string) { return isFree(), tool })
			}
		})
	}
}
