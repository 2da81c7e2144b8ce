package native

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestPipeline_RespondsInOrderAndBatched(t *testing.T) {
	srv := startServer(t, nil)
	r := srv.dialRaw()
	batch := hello(1)
	const n = 200
	for i := range n {
		batch = wire.AppendRequest(batch, uint32(i+2), "kv.incr_by", p("key", "n"))
	}
	r.send(batch)
	r.expect(1)
	for i := range n {
		if result := r.expect(uint32(i + 2)); result != int64(i+1) {
			t.Fatalf("response %d = %v", i+1, result)
		}
	}
	if r.reads > 10 {
		t.Errorf("%d responses took %d reads, want at most 10", n, r.reads)
	}
}

func TestWait_DoesNotBlockLaterRequests(t *testing.T) {
	srv := startServer(t, nil)
	holder := srv.connect()
	r := srv.dialWithHello()
	fencingToken := field(t, holder.mustCall("session.open", "id", "abc", "token", "ta"), "fencing_token")
	r.send(wire.AppendRequest(nil, 2, "session.open", p("id", "abc", "token", "tb", "wait_ms", 60_000)),
		wire.AppendRequest(nil, 3, "kv.get", p("key", "k")), wire.AppendRequest(nil, 4, "server.ping", nil))
	r.expect(3, 4)
	check.Eventually(t, "the request is queued", func() bool { return srv.locker.Waiting() == 1 })
	holder.mustCall("session.commit", "id", "abc", "token", "ta", "fencing_token", fencingToken, "data", "written", "ttl_ms", 60_000, "release", true)
	id, o, err := r.readResponse()
	if err != nil || id != 2 || formatResult(field(t, o, "data")) != "written" || field(t, o, "locked") != true {
		t.Errorf("after the release: %d, %v, %v", id, o, err)
	}
}

func TestEndRequest_CancelsWaitsAndReleasesLocks(t *testing.T) {
	srv := startServer(t, nil)
	holder := srv.connect()
	r := srv.dialWithHello()
	holder.mustCall("session.open", "id", "held", "token", "ta")
	r.send(wire.AppendRequest(nil, 2, "lock.acquire", p("name", "abandoned", "token", "tb", "bound", true)),
		wire.AppendRequest(nil, 3, "session.open", p("id", "held", "token", "tb", "wait_ms", 60_000)),
		wire.AppendRequest(nil, 4, "kv.wait", p("key", "k", "version", 1, "timeout_ms", 60_000)),
		notification("server.end_request", nil),
		wire.AppendRequest(nil, 5, "server.ping", nil))
	// Neither the notification nor the waits that it canceled get a response.
	r.expect(2, 5)
	holder.mustCall("lock.acquire", "name", "abandoned", "token", "ta")
	check.Eventually(t, "the wait is canceled", func() bool { return srv.locker.Waiting() == 0 })
	holder.mustCall("session.release", "id", "held", "token", "ta")
	holder.mustCall("session.open", "id", "held", "token", "tc")

	r.send(wire.AppendRequest(nil, 6, "session.open", p("id", "next", "token", "td", "wait_ms", 5)))
	r.expect(6)
}

// notification encodes a request that expects no response.
func notification(method string, params wire.Pairs) (frame []byte) {
	frame = append(frame, 0, 0, 0, 0, 0x93, 2)
	w := wire.NewWriter(&frame)
	w.Field(method).Pairs(params)
	w.EndFrame(0)
	return frame
}

func TestNotification_HasNoResponse(t *testing.T) {
	srv := startServer(t, nil)
	r := srv.dialWithHello()
	holder := srv.connect()
	holder.mustCall("session.open", "id", "abc", "token", "ta")
	r.send(notification("kv.set", p("key", "k", "value", "v")), notification("kv.get", nil), notification("no.such", nil), notification("server.status", nil),
		notification("session.open", p("id", "abc", "token", "tb", "wait_ms", 1)), notification("kv.wait", p("key", "k", "version", 0, "timeout_ms", 1)))
	check.Eventually(t, "the notification's wait times out", func() bool { return strings.Contains(srv.log.String(), "session lock wait timed out") })
	r.send(wire.AppendRequest(nil, 9, "kv.get", p("key", "k")))
	if id, got, err := r.readResponse(); err != nil || id != 9 || formatResult(got) != "v" {
		t.Errorf("got response %d (%v, %v), want response 9", id, got, err)
	}
}

func TestHandshake_IsRequired(t *testing.T) {
	srv := startServer(t, nil)
	for name, first := range map[string][]byte{
		"a request":      wire.AppendRequest(nil, 7, "kv.set", p("key", "k", "value", "v")),
		"a notification": notification("server.end_request", nil),
	} {
		r := srv.dialRaw()
		r.send(first)
		_, _, err := r.readResponse()
		wantError(t, name, nil, err, wire.Protocol)
		r.assertClosed(name + " before hello")
	}
	if srv.connect().mustCall("kv.get", "key", "k") != nil {
		t.Error("a request before hello was served")
	}
	r := srv.dialRaw()
	r.send(wire.AppendRequest(nil, 1, "hello", p("version", 99)), wire.AppendRequest(nil, 2, "kv.get", p("key", "k")))
	_, _, err := r.readResponse()
	if e := wantError(t, "unsupported version", nil, err, wire.Protocol); e != nil && !strings.Contains(e.Message, "supports version 1") {
		t.Errorf("unexpected message %q", e.Message)
	}
	_, _, err = r.readResponse()
	wantError(t, "a request after a refused hello", nil, err, wire.Protocol)
	r.assertClosed("after a failed handshake")
}

func TestMalformedInput_ClosesOnlyItsConnection(t *testing.T) {
	srv := startServer(t, nil)
	bystander := srv.connect()
	framed := func(b []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...) }
	for name, c := range map[string]struct {
		bytes []byte
		code  wire.Code
	}{
		// "GET " is parsed as the frame length.
		"http":                    {[]byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), wire.TooLarge},
		"an empty frame":          {framed(nil), wire.Protocol},
		"a plain text frame":      {framed([]byte("hello")), wire.Protocol},
		"a response":              {framed([]byte{0x94, 1, 1, 0xc0, 0xc0}), wire.Protocol},
		"a frame above the limit": {[]byte{0, 0x10, 0, 1}, wire.TooLarge},
		"a huge frame":            {[]byte{0xff, 0xff, 0xff, 0xff}, wire.TooLarge},
		"100,000 arrays":          {framed(append(bytes.Repeat([]byte{0x91}, 100_000), 0xc0)), wire.Protocol},
	} {
		r := srv.dialWithHello()
		r.send(wire.AppendRequest(nil, 2, "server.ping", nil), c.bytes)
		r.expect(2)
		id, _, err := r.readResponse()
		wantError(t, name, nil, err, c.code)
		if id != 0 {
			t.Errorf("%s: request ID = %d, want 0", name, id)
		}
		r.assertClosed(name)
	}
	deep := wire.AppendRequest(nil, 2, "kv.set", nil)
	deep = deep[:len(deep)-1]
	deep = append(append(deep, 0x81, 0xa5), "value"...)
	deep = append(append(deep, bytes.Repeat([]byte{0x91}, 100_000)...), 0xc0)
	binary.BigEndian.PutUint32(deep, uint32(len(deep)-wire.HeaderSize))
	r := srv.dialWithHello()
	r.send(deep, wire.AppendRequest(nil, 3, "server.ping", nil))
	_, _, err := r.readResponse()
	wantError(t, "a deeply nested value", nil, err, wire.Protocol)
	r.expect(3)
	truncated := srv.dialWithHello()
	truncated.send([]byte{0, 0, 1, 0, 0x94})
	truncated.Close()
	if bystander.mustCall("server.ping") != true {
		t.Error("an unrelated connection was affected")
	}
	check.Eventually(t, "the offending connections are closed", func() bool { return srv.s.Connections() == 2 })
}

func TestMaxSizeFrame_RoundTrips(t *testing.T) {
	srv := startServer(t, nil)
	cli := srv.connect()
	overhead := len(wire.AppendRequest(nil, 1, "kv.set", p("key", "k", "value", make([]byte, 1<<17)))) - wire.HeaderSize - 1<<17
	maxValueLen := 1<<20 - overhead
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)[:maxValueLen]
	cli.mustCall("kv.set", "key", "k", "value", big)
	if got := cli.mustCall("kv.get", "key", "k"); !bytes.Equal(got.([]byte), big) {
		t.Error("the value did not round-trip")
	}
	o := cli.mustCall("session.open", "id", "abc", "token", "t")
	commit := wire.AppendRequest(nil, 1, "session.commit", p("id", "abc", "token", "t", "fencing_token", field(t, o, "fencing_token"), "data", []byte{}, "ttl_ms", 60_000, "release", true))
	data := big[:1<<20-(len(commit)-wire.HeaderSize)-8]
	cli.mustCall("session.commit", "id", "abc", "token", "t", "fencing_token", field(t, o, "fencing_token"), "data", data, "ttl_ms", 60_000, "release", true)
	if got := cli.mustCall("session.open", "id", "abc", "token", "u"); !bytes.Equal(field(t, got, "data").([]byte), data) {
		t.Error("session.open did not return the maximum-size session")
	}
}

func TestInputBuffer_IgnoresAnnouncedLength(t *testing.T) {
	srv := startServer(t, func(c *Config, _ *locks.Config) { c.MaxFrame = 64 << 20 })
	before := check.HeapBytes()
	var conns []*rawConn
	for range 20 { // each announces a 64 MiB frame but sends only 10 kB
		r := srv.dialWithHello()
		r.send([]byte{0x03, 0xff, 0xff, 0xff}, make([]byte, 10_000))
		conns = append(conns, r)
	}
	for _, r := range conns {
		check.Eventually(t, "the server has read all input", func() bool { return sendQueueLen(r.Conn.(*net.UnixConn)) == 0 })
	}
	if grown := check.HeapBytes() - before; grown > 8<<20 {
		t.Errorf("20 partial 64 MiB frames grew the heap by %d bytes", grown)
	}
}

// sendQueueLen returns how many bytes of a socket the peer has not read yet.
func sendQueueLen(nc *net.UnixConn) (n int) {
	raw, err := nc.SyscallConn()
	if err != nil {
		return -1
	}
	raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ) })
	if err != nil {
		return -1
	}
	return n
}

func TestWait_PerConnectionLimit(t *testing.T) {
	srv := startServer(t, nil)
	r := srv.dialWithHello()
	for i := range maxWaits + 1 {
		r.send(wire.AppendRequest(nil, uint32(i+2), "kv.wait", p("key", "k", "version", 1, "timeout_ms", 60_000)))
	}
	id, _, err := r.readResponse()
	wantError(t, "wait above the limit", nil, err, wire.Unavailable)
	if id != maxWaits+2 {
		t.Errorf("request %d was rejected, want the last one", id)
	}
}

func TestClose_FailsWaitsWithRetryableError(t *testing.T) {
	srv := startServer(t, nil)
	holder := srv.connect()
	waiting := srv.dialWithHello()
	holder.mustCall("session.open", "id", "abc", "token", "ta")
	waiting.send(wire.AppendRequest(nil, 2, "session.open", p("id", "abc", "token", "tb", "wait_ms", 60_000)))
	check.Eventually(t, "the request is queued", func() bool { return srv.locker.Waiting() == 1 })
	srv.s.Close()
	_, _, err := waiting.readResponse()
	if e := wantError(t, "the waiter", nil, err, wire.Unavailable); e != nil && detail(e, "reason") != "stopping" {
		t.Errorf("reason = %v, want stopping", detail(e, "reason"))
	}
	waiting.assertClosed("after the response")
	if _, err := holder.Call(t.Context(), "server.ping", nil); err == nil {
		t.Error("a connection outlived Close")
	}
}

// Every request that was sent successfully must get a response.
func TestClose_DrainsInFlightRequests(t *testing.T) {
	const clients = 20
	srv := startServer(t, nil)
	var acked atomic.Int64
	var wg sync.WaitGroup
	for range clients {
		r := srv.dialWithHello()
		wg.Go(func() {
			for id := uint32(2); ; id++ {
				if _, err := r.Write(wire.AppendRequest(nil, id, "kv.incr_by", p("key", "n"))); err != nil {
					return
				}
				if _, _, err := r.readResponse(); err != nil {
					t.Errorf("no response to request %d: %v", id, err)
					return
				}
				acked.Add(1)
			}
		})
	}
	check.Eventually(t, "the clients are sending requests", func() bool { return acked.Load() > 10*clients })
	srv.s.Close()
	wg.Wait()
	restarted := srv.startSibling(nil)
	restarted.s.Ready()
	if n := formatResult(restarted.connect().mustCall("kv.get", "key", "n")); n != fmt.Sprint(acked.Load()) {
		t.Errorf("%d increments were acknowledged, but %s were applied", acked.Load(), n)
	}
}

// A client may complete its frame during shutdown, but a stalled client must not block Close.
func TestClose_DrainsPartialFrame(t *testing.T) {
	srv := startServer(t, nil)
	srv.s.net.DrainTimeout = testTimeout
	set := wire.AppendRequest(nil, 2, "kv.set", p("key", "k", "value", strings.Repeat("v", 100_000)))
	r := srv.dialWithHello()
	r.send(set[:50_000])
	check.Eventually(t, "the first half is read", func() bool { return srv.s.cfg.Tenant.InputBuffer.Used() > 40_000 })
	closed := make(chan struct{})
	go func() {
		srv.s.Close()
		close(closed)
	}()
	check.Eventually(t, "the server closes", func() bool { _, err := net.Dial("unix", srv.path); return err != nil })
	r.send(set[50_000:])
	r.expect(2)
	<-closed

	stalled := startServer(t, nil)
	stalled.dialWithHello().send(set[:50_000])
	stalled.s.Close()
}

func TestAccept_AfterClose(t *testing.T) {
	srv := startServer(t, nil)
	srv.s.Close()
	clientEnd, serverEnd := socketPair(t)
	srv.s.accept(serverEnd)
	clientEnd.SetDeadline(time.Now().Add(testTimeout))
	if _, err := clientEnd.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read = %v, want a closed connection", err)
	}
	if n := srv.s.Connections(); n != 0 {
		t.Errorf("%d connections after Close", n)
	}
}

func socketPair(t *testing.T) (a, b net.Conn) {
	t.Helper()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK, 0)
	check.Must(t, err)
	for i, end := range []*net.Conn{&a, &b} {
		f := os.NewFile(uintptr(fds[i]), "socket")
		defer f.Close()
		*end, err = net.FileConn(f)
		check.Must(t, err)
		t.Cleanup(func() { (*end).Close() })
	}
	return a, b
}

func TestStartup_RejectsRequestsUntilReady(t *testing.T) {
	srv := startServer(t, nil).startSibling(nil)
	cli := srv.connect()
	cli.mustCall("server.ping")
	e := cli.mustFail(wire.Unavailable, "", "session.open", "id", "abc", "token", "t")
	if e != nil && !strings.Contains(e.Message, "starting") {
		t.Errorf("unexpected message %q", e.Message)
	}
	srv.s.Ready()
	cli.mustCall("session.open", "id", "abc", "token", "t")
}

func TestStartup_RejectsPipelineAsAWhole(t *testing.T) {
	srv := startServer(t, nil).startSibling(nil)
	r := srv.dialWithHello()
	increment := wire.AppendRequest(nil, 2, "kv.incr_by", p("key", "k"))
	half := len(increment) / 2
	r.send(increment, increment[:half])
	_, result, err := r.readResponse()
	wantError(t, "first request", result, err, wire.Unavailable)
	srv.s.Ready()
	r.send(increment[half:])
	_, result, err = r.readResponse()
	wantError(t, "second request", result, err, wire.Unavailable)
	r.send(increment)
	r.expect(2)
}

func TestLog_OmitsSecrets(t *testing.T) {
	srv := startServer(t, nil)
	const id, token, data = "abcdefSESSIONIDINFULL", "012345TOKENINFULL", "DATAINFULL"
	a := srv.connect()
	b := srv.connect()
	fencingToken := field(t, a.mustCall("session.open", "id", id, "token", token, "route", "/a.php"), "fencing_token")
	b.mustFail(wire.Busy, "", "session.open", "id", id, "token", "999999"+token, "wait_ms", 1, "route", "/b.php")
	b.mustCall("session.destroy", "id", id)
	a.mustFail(wire.Refused, "destroyed", "session.commit", "id", id, "token", token, "fencing_token", fencingToken, "data", data, "ttl_ms", 60_000)
	a.mustCall("lock.acquire", "name", "name", "token", token, "bound", true)
	b.mustCall("session.force_release", "id", id)
	b.mustFail(wire.Protocol, "", "session.open", "id", id, "token", token, "bogus", data)
	a.Close()
	check.Eventually(t, "its locks are released", func() bool { return strings.Contains(srv.log.String(), "released abandoned lock") })
	r := srv.dialWithHello()
	r.send(wire.AppendRequest(nil, 2, "kv.set", p("key", "k", "value", data)), []byte{0, 0, 0, byte(len(token))}, []byte(token))
	r.readResponse()
	r.readResponse()
	r.assertClosed("garbage")
	log := srv.log.String()
	for _, secret := range []string{"SESSIONID", "TOKENINFULL", "DATAINFULL"} {
		if strings.Contains(log, secret) {
			t.Errorf("the log leaks %s:\n%s", secret, log)
		}
	}
	for _, want := range []string{"session lock wait timed out", "holder_route=/a.php", "session write rejected", "reason=destroyed", "lock released by force", handleOf(id)} {
		if !strings.Contains(log, want) {
			t.Errorf("the log does not contain %q:\n%s", want, log)
		}
	}
}

// Covers the whole path from decoding the request to encoding the response.
func TestGet_DoesNotAllocate(t *testing.T) {
	srv := startServer(t, nil)
	srv.connect().mustCall("kv.set", "key", "k", "value", "v")
	nc, _ := socketPair(t)
	c, err := newConn(srv.s, nc)
	check.Must(t, err)
	c.initState()
	c.handshakeDone = true
	get := wire.AppendRequest(nil, 1, "kv.get", p("key", "k", "bucket", ""))
	if n := testing.AllocsPerRun(100, func() {
		c.Out = c.Out[:0]
		if used, err := c.Serve(get); used != len(get) || err != nil {
			t.Fatal(used, err)
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
	if _, value, err := wire.DecodeResponse(c.Out[wire.HeaderSize:]); formatResult(value) != "v" {
		t.Errorf("response = %v, %v; want v", value, err)
	}
}

// BenchmarkRaw minimizes client overhead by using pre-encoded frames and a single read buffer.
func BenchmarkRaw(b *testing.B) {
	srv := startServer(b, nil)
	for name, frames := range map[string][][]byte{
		"get": {wire.AppendRequest(nil, 1, "kv.get", p("key", "k"))},
		"open and release": {
			wire.AppendRequest(nil, 1, "session.open", p("id", "abc", "token", "0123456789abcdef0123456789abcdef", "lease_ms", 30_000)),
			wire.AppendRequest(nil, 2, "session.release", p("id", "abc", "token", "0123456789abcdef0123456789abcdef")),
		},
	} {
		b.Run(name, func(b *testing.B) {
			r := srv.dialWithHello()
			r.SetDeadline(time.Time{})
			buf := make([]byte, 64<<10)
			b.ReportAllocs()
			for b.Loop() {
				for _, f := range frames {
					if _, err := r.Write(f); err != nil {
						b.Fatal(err)
					}
					if _, err := r.Read(buf); err != nil {
						b.Fatal(err)
					}
				}
			}
		})
	}
}
