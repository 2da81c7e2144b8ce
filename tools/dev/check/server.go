package check

import (
	"bytes"
	"os/exec"
	"syscall"
	"testing"
)

// StartServer runs a program until the test ends, and logs its output if the test has failed.
func StartServer(t testing.TB, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = Timeout
	output := new(bytes.Buffer)
	cmd.Stdout = output
	cmd.Stderr = output
	Must(t, cmd.Start())
	t.Cleanup(func() {
		err := cmd.Wait()
		if t.Failed() {
			t.Logf("%s: %v\n%s", program, err, output)
		}
	})
}
