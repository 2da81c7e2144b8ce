package cli

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// openPTY returns the master side of a new pseudo-terminal and the path of its slave side.
func openPTY(t *testing.T) (*os.File, string) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		check.SkipUnlessCI(t, "pseudo-terminals are unavailable: "+err.Error())
	}
	t.Cleanup(func() { master.Close() })
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	return master, fmt.Sprintf("/dev/pts/%d", n)
}

// The terminal delivers Ctrl-C to the whole foreground process group. Forwarding it would deliver a
// second SIGINT, which many programs treat as a request to abort.
func TestLockRun_DoesNotDuplicateTerminalSignals(t *testing.T) {
	sh := newShell(t)
	keyboard, path := openPTY(t)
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
