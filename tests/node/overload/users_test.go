package overload

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// runAsUser changes the user of the whole process, so its test must not be parallel.
func runAsUser(t *testing.T, uid int, run func()) {
	t.Helper()
	harness.Must(t, syscall.Seteuid(uid))
	defer func() { harness.Must(t, syscall.Seteuid(0)) }()
	run()
}

// leaveUnread sends requests on n connections and, like the pure PHP client, only peeks at the
// responses. It returns how many connections were passed a descriptor.
func leaveUnread(t *testing.T, d *harness.Daemon, n int, requests []byte) (passed int) {
	t.Helper()
	conns := connect(t, d, "a", n, func(nc net.Conn) error {
		if _, err := nc.Write(requests); err != nil {
			return err
		}
		return nc.(*net.UnixConn).CloseWrite()
	})
	for _, nc := range conns {
		raw, err := nc.(*net.UnixConn).SyscallConn()
		harness.Must(t, err)
		var flags int
		harness.Must(t, raw.Read(func(fd uintptr) bool {
			_, _, flags, _, err = unix.Recvmsg(int(fd), make([]byte, 4<<10), nil, unix.MSG_PEEK)
			return !errors.Is(err, unix.EAGAIN)
		}))
		harness.Must(t, err)
		if flags&unix.MSG_CTRUNC != 0 {
			passed++
		}
	}
	return passed
}

func TestUnreadDescriptors_OfOneUserSpareOthers(t *testing.T) {
	check.RequireRoot(t, "switch users")
	if runtime.GOOS != "linux" {
		t.Skip("only Linux limits unread descriptors")
	}
	d := harness.StartDaemon(t, "data = 'DIR/data'\n[tenants.a]\nsocket = 'DIR/a'\nmode = '0666'\n")
	lockLiveness := request("hello", "version", client.ProtocolVersion, "client", "raw/1", "liveness", 0, "lock_liveness", true)
	runAsUser(t, 64001, func() {
		if passed := leaveUnread(t, d, 1_100, lockLiveness); passed != 1_024 {
			t.Errorf("the first user was passed %d descriptors, want 1024", passed)
		}
	})
	runAsUser(t, 64002, func() {
		const workers = 500
		if passed := leaveUnread(t, d, workers, lockLiveness); passed != workers {
			t.Errorf("%d of another user's %d workers can keep their locks across a restart", passed, workers)
		}
	})
	runAsUser(t, 64003, func() {
		if size := harness.Field(t, d.Dial("a").MustCall("cache.attach"), "size"); size == int64(0) {
			t.Error("another user's new worker has no near cache")
		}
	})
}

func TestContention_MemoryIsBoundedPerTenant(t *testing.T) {
	harness.SkipAgentRun(t, "the report is not replicated, and filling it would take 800,000 consecutive fsyncs")
	check.Slow(t)
	check.RequireRoot(t, "act as other users")
	const users, routes = 400, 1_000
	// Under a higher limit, the collector would let 32 MiB of garbage accumulate.
	d := harness.StartDaemon(t, "memory.limit = '32MiB'\n[tenants.a]\nsocket = 'DIR/a'\nmemory_limit = '8MiB'\n")
	var requests []byte
	for i := range routes {
		route := fmt.Sprint(i, strings.Repeat("r", 250))
		requests = append(requests, request("session.open", "id", "id", "token", "t", "route", route)...)
		requests = append(requests, request("session.release", "id", "id", "token", "t")...)
	}
	measureGrowth := trackGrowth(d)
	for user := range users {
		hello := client.AppendRequest(nil, 1, "hello", harness.Params("version", client.ProtocolVersion, "client", "raw/1", "user", fmt.Sprint("user", user)))
		connect(t, d, "a", 1, func(nc net.Conn) error {
			read := make(chan error)
			go func() { read <- readResponses(nc, 1+2*routes) }()
			_, err := nc.Write(slices.Concat(hello, requests))
			return errors.Join(err, <-read)
		})
	}
	growth := measureGrowth()
	t.Logf("%d users with %d routes each use %d MiB", users, routes, growth>>20)
	if growth > 32<<20 {
		t.Errorf("the daemon grew by %d MiB, want at most 32", growth>>20)
	}
}
