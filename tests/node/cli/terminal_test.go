package cli

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// The terminal delivers Ctrl-C to the whole foreground process group. Forwarding it would deliver a
// second SIGINT, which many programs treat as a request to abort.
func TestLockRun_DoesNotDuplicateTerminalSignals(t *testing.T) {
	sh := newShell(t)
	keyboard, path := harness.OpenPTY(t)
	tty, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer tty.Close()
	cmd := sh.command(append([]string{"lock", "run", "l", "--"}, childCommand(t)...)...)
	cmd.ExtraFiles = []*os.File{tty}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 3}
	s := sh.startCommand(cmd)
	if line := s.readLine(); !strings.HasPrefix(line, "ready ") {
		t.Fatalf("the command printed %q", line)
	}
	if _, err := keyboard.Write([]byte{3}); err != nil { // Ctrl-C
		t.Fatal(err)
	}
	s.expect("signal 2")
	// A duplicate SIGINT would arrive before this SIGTERM.
	s.signal(syscall.SIGTERM)
	s.expect("signal 15")
	s.in.Close()
	if code := s.wait(); code != 0 {
		t.Fatalf("exit code %d, want 0", code)
	}
	s.expectEOF()
}
