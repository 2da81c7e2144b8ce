// Package overload sends the daemon, the built binary, more requests than it can or should serve.
// It checks that the daemon reports this, that its memory stays limited, and that clients with few
// requests are still served.
package overload

import (
	"bufio"
	"errors"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) {
	if socket := os.Getenv(flood); socket != "" {
		os.Exit(flooding(socket))
	}
	if dir := os.Getenv(anything); dir != "" {
		os.Exit(sendAnything(dir))
	}
	os.Exit(harness.Main(m))
}

// hello returns the first frame of every connection.
func hello() []byte {
	return client.AppendRequest(nil, 1, "hello", harness.P("version", client.ProtocolVersion, "client", "overload/1"))
}

// request returns the frame of a request.
func request(method string, params ...any) []byte {
	return client.AppendRequest(nil, 2, method, harness.P(params...))
}

// connect opens n connections to one of the daemon's sockets and calls each for every connection,
// some at a time.
func connect(t *testing.T, d *harness.Daemon, socket string, n int, each func(net.Conn) error) []net.Conn {
	t.Helper()
	conns := make([]net.Conn, n)
	errs := make([]error, n)
	var all sync.WaitGroup
	const atATime = 16
	for worker := range atATime {
		all.Go(func() {
			for i := worker; i < n && errs[worker] == nil; i += atATime {
				nc, err := net.Dial("unix", d.Path(socket))
				if err != nil {
					errs[worker] = err
					return
				}
				conns[i] = nc
				nc.SetDeadline(time.Now().Add(harness.Patience))
				errs[worker] = each(nc)
			}
		})
	}
	all.Wait()
	t.Cleanup(func() {
		for _, nc := range conns {
			if nc != nil {
				nc.Close()
			}
		}
	})
	harness.Must(t, errors.Join(errs...))
	return conns
}

// greet sends hello and reads the answer.
func greet(nc net.Conn) error {
	if _, err := nc.Write(hello()); err != nil {
		return err
	}
	return frames(nc, 1)
}

// frames reads n answers and returns the error of the last one.
func frames(nc net.Conn, n int) (err error) {
	r := bufio.NewReaderSize(nc, 64<<10)
	for range n {
		_, err = answer(r)
		if _, answered := errors.AsType[*client.Error](err); err != nil && !answered {
			return err
		}
	}
	return err
}
