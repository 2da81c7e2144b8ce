package native

import (
	"io"
	"net"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// testMaxUnreadFiles is the share of one user.
const testMaxUnreadFiles = 3

func startServerWithLiveness(t *testing.T) *testServer {
	t.Helper()
	file, err := liveness.Open(filepath.Join(t.TempDir(), "liveness"))
	check.Must(t, err)
	t.Cleanup(func() { file.Close() })
	return startServer(t, func(cfg *Config, _ *locks.Config) {
		cfg.Liveness = file
		cfg.MaxUnreadFiles = 2 * testMaxUnreadFiles
	})
}

func helloWithLiveness() []byte {
	return wire.AppendRequest(nil, 1, "hello", p("version", wire.Version, "client", "raw/1", "liveness", 0))
}

// isOfferedLiveness completes a handshake on a new connection, and reports whether it was tracked.
func (srv *testServer) isOfferedLiveness() bool {
	srv.t.Helper()
	r := srv.dialRaw()
	r.send(helloWithLiveness())
	return formatResult(field(srv.t, r.expect(1), "liveness")) != "0"
}

// sendAndAwaitClose sends requests, and waits without reading until the daemon has hung up.
func (srv *testServer) sendAndAwaitClose(requests ...[]byte) *net.UnixConn {
	srv.t.Helper()
	r := srv.dialRaw()
	r.send(requests...)
	conn := r.Conn.(*net.UnixConn)
	check.Must(srv.t, conn.CloseWrite())
	raw, err := conn.SyscallConn()
	check.Must(srv.t, err)
	check.Must(srv.t, raw.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		return err == nil && n > 0
	}))
	return conn
}

func TestHello_LimitsUnreadDescriptorsPerSocket(t *testing.T) {
	srv := startServerWithLiveness(t)
	other := srv.startSibling(nil)
	for range 2 * testMaxUnreadFiles {
		if !srv.isOfferedLiveness() {
			t.Fatal("descriptors that were read count against the limit")
		}
	}
	var unread []*net.UnixConn
	for range testMaxUnreadFiles {
		unread = append(unread, srv.sendAndAwaitClose(helloWithLiveness()))
	}
	if srv.isOfferedLiveness() {
		t.Error("unread descriptors of closed connections do not count against the limit")
	}
	if !other.isOfferedLiveness() {
		t.Error("unread descriptors affect another socket")
	}
	_, err := io.ReadAll(unread[0])
	check.Must(t, err)
	if !srv.isOfferedLiveness() {
		t.Error("reading a descriptor does not release it")
	}
}

func TestHello_RepeatedPassesOneDescriptor(t *testing.T) {
	srv := startServerWithLiveness(t)
	conn := srv.sendAndAwaitClose(helloWithLiveness(), helloWithLiveness(), helloWithLiveness())
	descriptors := 0
	for {
		n, controlLen, _, _, err := conn.ReadMsgUnix(make([]byte, 4<<10), make([]byte, unix.CmsgSpace(4)))
		if err != nil || n == 0 {
			break
		}
		if controlLen > 0 {
			descriptors++
		}
	}
	if descriptors != 1 {
		t.Errorf("received %d descriptors, want 1", descriptors)
	}
}
