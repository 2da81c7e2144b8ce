package gate

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// measureWaiter returns the heap bytes that a queued request occupies, including its client.
func measureWaiter(t *testing.T, request string) int64 {
	t.Helper()
	const waiters = 100
	g := newGate(1)
	server := httptest.NewServer(g)
	defer server.Close()
	defer g.Stop()
	ticket, err := g.Admit(t.Context(), "visitor")
	check.Must(t, err)
	release, err := g.claimTicket(ticket)
	check.Must(t, err)
	defer release()

	before := measureHeap()
	var conns []net.Conn
	for range waiters {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		check.Must(t, err)
		defer conn.Close()
		conns = append(conns, conn)
		_, err = fmt.Fprint(conn, request)
		check.Must(t, err)
	}
	check.Eventually(t, "all requests are queued", func() bool {
		_, queued := g.Usage()
		return queued == waiters
	})
	size := (measureHeap() - before) / waiters

	g.Stop()
	response, err := http.ReadResponse(bufio.NewReader(conns[0]), nil)
	check.Must(t, err)
	response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		t.Errorf("status = %d, want 204", response.StatusCode)
	}
	return size
}

func measureHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools of net/http
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestServeHTTP_WaiterDoesNotRetainHeaders(t *testing.T) {
	const format = "GET /wait HTTP/1.1\r\nHost: gate%s\r\nCookie: PHPSESSID=visitor%s\r\n%s\r\n"
	padding := strings.Repeat("x", 24<<10)
	var fields strings.Builder
	for i := range 1_000 {
		fmt.Fprintf(&fields, "H%d: 1\r\n", i)
	}
	short := measureWaiter(t, fmt.Sprintf(format, "", "", ""))
	for name, request := range map[string]string{
		"host":        fmt.Sprintf(format, padding, "", ""),
		"cookie":      fmt.Sprintf(format, "", "; other="+padding, ""),
		"many fields": fmt.Sprintf(format, "", "", fields.String()),
	} {
		long := measureWaiter(t, request)
		t.Logf("%s: %d bytes per waiter; %d with short headers", name, long, short)
		if long > short+4<<10 {
			t.Errorf("%s: a waiter retains its request", name)
		}
	}
}

func TestServeHTTP_RejectsLongRequestLine(t *testing.T) {
	response := httptest.NewRecorder()
	target := "/wait?cookie=" + strings.Repeat("x", maxRequestLine)
	newGate(1).ServeHTTP(response, httptest.NewRequest(http.MethodGet, target, nil))
	if response.Code != http.StatusRequestURITooLong {
		t.Errorf("status = %d, want 414", response.Code)
	}
}
