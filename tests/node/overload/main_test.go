// Package overload checks that an overloaded daemon reports its limits, keeps its memory bounded
// and continues to serve well-behaved clients.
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
	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) {
	if socket := os.Getenv(floodEnv); socket != "" {
		os.Exit(runFlood(socket))
	}
	if dir := os.Getenv(fuzzEnv); dir != "" {
		os.Exit(runFuzzClients(dir))
	}
	os.Exit(harness.Main(m))
}

// hello returns the first frame of every connection.
func hello() []byte {
	return client.AppendRequest(nil, 1, "hello", harness.Params("version", client.ProtocolVersion, "client", "overload/1"))
}

// request returns the frame of a request.
func request(method string, params ...any) []byte {
	return client.AppendRequest(nil, 2, method, harness.Params(params...))
}

// connect opens n connections to the named socket and calls setUp on each, concurrently.
func connect(t *testing.T, d *harness.Daemon, socket string, n int, setUp func(net.Conn) error) []net.Conn {
	t.Helper()
	conns := make([]net.Conn, n)
	errs := make([]error, n)
	var wg sync.WaitGroup
	const concurrency = 16
	for worker := range concurrency {
		wg.Go(func() {
			for i := worker; i < n && errs[worker] == nil; i += concurrency {
				nc, err := net.Dial("unix", d.Path(socket))
				if err != nil {
					errs[worker] = err
					return
				}
				conns[i] = nc
				nc.SetDeadline(time.Now().Add(harness.Timeout))
				errs[worker] = setUp(nc)
			}
		})
	}
	wg.Wait()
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

// handshake sends hello and reads the response.
func handshake(nc net.Conn) error {
	if _, err := nc.Write(hello()); err != nil {
		return err
	}
	return readResponses(nc, 1)
}

// readResponses reads n responses. It returns the first I/O error or the last response's error.
func readResponses(nc net.Conn, n int) (err error) {
	r := bufio.NewReaderSize(nc, 64<<10)
	for range n {
		_, err = readResponse(r)
		if _, isResponse := errors.AsType[*client.Error](err); err != nil && !isResponse {
			return err
		}
	}
	return err
}
