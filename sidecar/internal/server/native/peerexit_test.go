package native

import (
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A subprocess connects the test's socket, and so becomes the server's peer. The test then keeps the
// socket open, as a child of a PHP process would.
func TestPeerExit_ReleasesLockBoundByRenewal(t *testing.T) {
	const pathVariable = "COATCHECK_TEST_PEER_SOCKET"
	if path := os.Getenv(pathVariable); path != "" {
		const firstExtraFile = 3
		check.Must(t, syscall.Connect(firstExtraFile, &syscall.SockaddrUnix{Name: path}))
		_, err := io.Copy(io.Discard, os.Stdin)
		check.Must(t, err)
		return
	}
	srv := startServer(t, nil)
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	check.Must(t, err)
	socket := os.NewFile(uintptr(fd), "socket")
	defer socket.Close()
	peer := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	peer.Env = append(os.Environ(), pathVariable+"="+srv.path)
	peer.ExtraFiles = []*os.File{socket}
	stdin, err := peer.StdinPipe()
	check.Must(t, err)
	check.Must(t, peer.Start())
	check.Eventually(t, "the peer connects", func() bool {
		_, err := syscall.Getpeername(fd)
		return err == nil
	})
	nc, err := net.FileConn(socket)
	check.Must(t, err)
	defer nc.Close()
	check.Must(t, nc.SetDeadline(time.Now().Add(testTimeout)))

	other := srv.connect()
	other.mustCall("lock.acquire", "name", "l", "token", "t")
	r := &rawConn{Conn: nc, t: t}
	r.send(hello(1))
	r.expect(1)
	r.call(2, "lock.renew", "name", "l", "token", "t", "bound", true)
	check.Must(t, stdin.Close())
	check.Must(t, peer.Wait())
	other.mustCall("lock.acquire", "name", "l", "token", "u", "wait_ms", 10_000)
}
