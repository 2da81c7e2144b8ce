package platform

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// childVariable makes the test binary act as the other process of a test.
const childVariable = "PLATFORM_TEST_CHILD"

// newChild returns a command that runs the current test again. Its input ends with the test.
func newChild(t *testing.T, value string) *exec.Cmd {
	input, keepOpen, err := os.Pipe()
	check.Must(t, err)
	t.Cleanup(func() { input.Close(); keepOpen.Close() })
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"="+value)
	child.Stdin = input
	return child
}

func listen(t *testing.T, network string) net.Listener {
	address := "127.0.0.1:0"
	if network == "unix" {
		address = filepath.Join(t.TempDir(), "s")
	}
	l, err := net.Listen(network, address)
	check.Must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func accept(t *testing.T, l net.Listener) (net.Conn, syscall.RawConn) {
	conn, err := l.Accept()
	check.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	raw, err := conn.(syscall.Conn).SyscallConn()
	check.Must(t, err)
	return conn, raw
}

func TestIsPeerClosed_DetectsHalfClose(t *testing.T) {
	for _, network := range []string{"unix", "tcp"} {
		l := listen(t, network)
		client, err := net.Dial(network, l.Addr().String())
		check.Must(t, err)
		defer client.Close()
		conn, raw := accept(t, l)
		_, err = client.Write([]byte("ab"))
		check.Must(t, err)
		_, err = io.ReadFull(conn, make([]byte, 1))
		check.Must(t, err)
		check.Must(t, raw.Control(func(fd uintptr) {
			if IsPeerClosed(fd) {
				t.Errorf("%s: unread input counts as a hang-up", network)
			}
		}))
		_, err = io.ReadFull(conn, make([]byte, 1))
		check.Must(t, err)
		check.Must(t, client.(interface{ CloseWrite() error }).CloseWrite())
		check.Must(t, raw.Read(IsPeerClosed)) // waits until it is true
	}
}

func TestWatchPeerExit_EndsInheritedConnectionAfterItsInput(t *testing.T) {
	if path := os.Getenv(childVariable); path != "" {
		conn, err := net.Dial("unix", path)
		check.Must(t, err)
		socket, err := conn.(*net.UnixConn).File()
		check.Must(t, err)
		heir := exec.Command("cat")
		heir.Stdin = os.Stdin
		heir.ExtraFiles = []*os.File{socket}
		check.Must(t, heir.Start())
		_, err = conn.Read(make([]byte, 1))
		check.Must(t, err)
		_, err = conn.Write([]byte("last words"))
		check.Must(t, err)
		return
	}
	l := listen(t, "unix")
	child := newChild(t, l.Addr().String())
	check.Must(t, child.Start())
	conn, raw := accept(t, l)
	stop, err := WatchPeerExit(raw)
	check.Must(t, err)
	defer stop()
	_, err = conn.Write([]byte("x"))
	check.Must(t, err)
	check.Must(t, child.Wait())
	input, err := io.ReadAll(conn)
	if err != nil || string(input) != "last words" {
		t.Errorf("read %q, %v", input, err)
	}
}

func TestStartDependent_TerminatesCommandWhenKilled(t *testing.T) {
	if os.Getenv(childVariable) != "" {
		cmd := exec.Command("cat")
		cmd.SysProcAttr = &syscall.SysProcAttr{}
		cmd.Stdin = os.Stdin
		cmd.Stdout = os.Stdout
		wait, err := StartDependent(cmd)
		check.Must(t, err)
		fmt.Println("started")
		check.Must(t, wait())
		return
	}
	child := newChild(t, "1")
	pipe, err := child.StdoutPipe()
	check.Must(t, err)
	check.Must(t, child.Start())
	output := bufio.NewReader(pipe)
	if line, err := output.ReadString('\n'); line != "started\n" {
		t.Fatalf("read %q, %v", line, err)
	}
	check.Must(t, child.Process.Kill())
	_, err = io.ReadAll(output) // ends once cat has exited too
	check.Must(t, err)
	if child.Wait() == nil {
		t.Error("the parent was not killed")
	}
}

func TestAllocate_KeepsContentsAndAssignsSpace(t *testing.T) {
	const size = 300<<10 + 1
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	check.Must(t, err)
	defer f.Close()
	_, err = f.WriteString("data")
	check.Must(t, err)
	check.Must(t, Allocate(f, size))
	check.Must(t, Allocate(f, size/2))
	contents, err := os.ReadFile(f.Name())
	check.Must(t, err)
	if len(contents) != size || string(bytes.TrimRight(contents, "\x00")) != "data" {
		t.Errorf("the file has %d bytes, starting with %.8q", len(contents), contents)
	}
	info, err := f.Stat()
	check.Must(t, err)
	if allocated := info.Sys().(*syscall.Stat_t).Blocks * 512; allocated < size {
		t.Errorf("only %d bytes are allocated", allocated)
	}
}
