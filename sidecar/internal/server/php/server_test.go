package php

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tests/check"
)

func TestPipelinedRequestsAreAnsweredInOrderAndTogether(t *testing.T) {
	h := open(t, nil)
	r := h.raw()
	batch := hello(1)
	const n = 200
	for i := range n {
		batch = wire.AppendRequest(batch, uint32(i+2), "kv.incr_by", p("key", "n"))
	}
	r.send(batch)
	r.expect(1)
	for i := range n {
		if result := r.expect(uint32(i + 2)); result != int64(i+1) {
			t.Fatalf("answer %d is %v", i+1, result)
		}
	}
	if r.reads > 10 {
		t.Errorf("%d answers came in %d parts", n, r.reads)
	}
}

func TestAWaitDoesNotHoldUpThoseBehindIt(t *testing.T) {
	h := open(t, nil)
	holder, r := h.visit(), h.greeted()
	fence := field(t, holder.ask("session.open", "id", "abc", "token", "ta"), "fence")
	r.send(wire.AppendRequest(nil, 2, "session.open", p("id", "abc", "token", "tb", "wait_ms", 60_000)),
		wire.AppendRequest(nil, 3, "kv.get", p("key", "k")), wire.AppendRequest(nil, 4, "server.ping", nil))
	r.expect(3, 4)
	check.Until(t, "it waits", func() bool { return h.l.Waiting() == 1 })
	holder.ask("session.commit", "id", "abc", "token", "ta", "fence", fence, "data", "written", "ttl_ms", 60_000, "release", true)
	id, o, err := r.next()
	if err != nil || id != 2 || show(field(t, o, "data")) != "written" || field(t, o, "locked") != true {
		t.Errorf("after the release: %d, %v, %v", id, o, err)
	}
}

func TestEndOfTheRequest(t *testing.T) {
	h := open(t, nil)
	holder, r := h.visit(), h.greeted()
	holder.ask("session.open", "id", "held", "token", "ta")
	r.send(wire.AppendRequest(nil, 2, "lock.acquire", p("name", "forgotten", "token", "tb", "bound", true)),
		wire.AppendRequest(nil, 3, "session.open", p("id", "held", "token", "tb", "wait_ms", 60_000)),
		wire.AppendRequest(nil, 4, "kv.wait", p("key", "k", "version", 1, "timeout_ms", 60_000)),
		notification("server.end_request", nil),
		wire.AppendRequest(nil, 5, "server.ping", nil))
	// The notification gets no answer. Neither do the waits that it cancelled.
	r.expect(2, 5)
	holder.ask("lock.acquire", "name", "forgotten", "token", "ta")
	check.Until(t, "the wait is dropped", func() bool { return h.l.Waiting() == 0 })
	holder.ask("session.release", "id", "held", "token", "ta")
	holder.ask("session.open", "id", "held", "token", "tc")

	r.send(wire.AppendRequest(nil, 6, "session.open", p("id", "next", "token", "td", "wait_ms", 5)))
	r.expect(6)
}

// notification returns the frame of a request that wants no answer.
func notification(method string, params wire.Pairs) (frame []byte) {
	frame = append(frame, 0, 0, 0, 0, 0x93, 2)
	w := wire.NewWriter(&frame)
	w.Field(method).Pairs(params)
	w.EndFrame(0)
	return frame
}

func TestANotificationIsNeverAnswered(t *testing.T) {
	h := open(t, nil)
	r := h.greeted()
	holder := h.visit()
	holder.ask("session.open", "id", "abc", "token", "ta")
	r.send(notification("kv.set", p("key", "k", "value", "v")), notification("kv.get", nil), notification("no.such", nil), notification("server.status", nil),
		notification("session.open", p("id", "abc", "token", "tb", "wait_ms", 1)), notification("kv.wait", p("key", "k", "version", 0, "timeout_ms", 1)))
	check.Until(t, "the notified wait is over", func() bool { return strings.Contains(h.log.String(), "session lock not granted") })
	r.send(wire.AppendRequest(nil, 9, "kv.get", p("key", "k")))
	if id, got, err := r.next(); err != nil || id != 9 || show(got) != "v" {
		t.Errorf("answer to %d: %v, %v", id, got, err)
	}
}

func TestHelloComesFirst(t *testing.T) {
	h := open(t, nil)
	for what, first := range map[string][]byte{
		"a request":      wire.AppendRequest(nil, 7, "kv.set", p("key", "k", "value", "v")),
		"a notification": notification("server.end_request", nil),
	} {
		r := h.raw()
		r.send(first)
		_, _, err := r.next()
		wantError(t, what, nil, err, wire.Protocol)
		r.closed(what + " before hello")
	}
	if h.visit().ask("kv.get", "key", "k") != nil {
		t.Error("a request before hello was served")
	}
	r := h.raw()
	r.send(wire.AppendRequest(nil, 1, "hello", p("version", 99)), wire.AppendRequest(nil, 2, "kv.get", p("key", "k")))
	_, _, err := r.next()
	if e := wantError(t, "another version", nil, err, wire.Protocol); e != nil && !strings.Contains(e.Message, "speaks version 1") {
		t.Errorf("its message is %q", e.Message)
	}
	_, _, err = r.next()
	wantError(t, "a request after a refused hello", nil, err, wire.Protocol)
	r.closed("after it")
}

func TestHostileBytesEndTheConnectionAndNothingElse(t *testing.T) {
	h := open(t, nil)
	bystander := h.visit()
	framed := func(b []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...) }
	for what, c := range map[string]struct {
		bytes []byte
		code  wire.Code
	}{
		// a length
		"http":                    {[]byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), wire.TooLarge},
		"a frame of nothing":      {framed(nil), wire.Protocol},
		"a frame of text":         {framed([]byte("hello")), wire.Protocol},
		"a response":              {framed([]byte{0x94, 1, 1, 0xc0, 0xc0}), wire.Protocol},
		"a frame above the limit": {[]byte{0, 0x10, 0, 1}, wire.TooLarge},
		"a huge frame":            {[]byte{0xff, 0xff, 0xff, 0xff}, wire.TooLarge},
		"100,000 arrays":          {framed(append(bytes.Repeat([]byte{0x91}, 100_000), 0xc0)), wire.Protocol},
	} {
		r := h.greeted()
		r.send(wire.AppendRequest(nil, 2, "server.ping", nil), c.bytes)
		r.expect(2)
		id, _, err := r.next()
		wantError(t, what, nil, err, c.code)
		if id != 0 {
			t.Errorf("%s: the error belongs to request %d", what, id)
		}
		r.closed(what)
	}
	deep := wire.AppendRequest(nil, 2, "kv.set", nil)
	deep = deep[:len(deep)-1]
	deep = append(append(deep, 0x81, 0xa5), "value"...)
	deep = append(append(deep, bytes.Repeat([]byte{0x91}, 100_000)...), 0xc0)
	binary.BigEndian.PutUint32(deep, uint32(len(deep)-wire.HeaderSize))
	r := h.greeted()
	r.send(deep, wire.AppendRequest(nil, 3, "server.ping", nil))
	_, _, err := r.next()
	wantError(t, "a deep value", nil, err, wire.Protocol)
	r.expect(3)
	half := h.greeted()
	half.send([]byte{0, 0, 1, 0, 0x94})
	half.Close()
	if bystander.ask("server.ping") != true {
		t.Error("another connection suffered")
	}
	check.Until(t, "the bad connections are gone", func() bool { return h.s.Connections() == 2 })
}

func TestAFrameOfTheLimitIsServedAndOneAboveIsNot(t *testing.T) {
	h := open(t, nil)
	v := h.visit()
	overhead := len(wire.AppendRequest(nil, 1, "kv.set", p("key", "k", "value", make([]byte, 1<<17)))) - wire.HeaderSize - 1<<17
	most := 1<<20 - overhead
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)[:most]
	v.ask("kv.set", "key", "k", "value", big)
	if got := v.ask("kv.get", "key", "k"); !bytes.Equal(got.([]byte), big) {
		t.Error("the value came back another")
	}
	o := v.ask("session.open", "id", "abc", "token", "t")
	commit := wire.AppendRequest(nil, 1, "session.commit", p("id", "abc", "token", "t", "fence", field(t, o, "fence"), "data", []byte{}, "ttl_ms", 60_000, "release", true))
	data := big[:1<<20-(len(commit)-wire.HeaderSize)-8]
	v.ask("session.commit", "id", "abc", "token", "t", "fence", field(t, o, "fence"), "data", data, "ttl_ms", 60_000, "release", true)
	if got := v.ask("session.open", "id", "abc", "token", "u"); !bytes.Equal(field(t, got, "data").([]byte), data) {
		t.Error("a session that fits into its commit does not fit into its open")
	}
}

// heap returns the size of the live heap, with the memory of this test.
func heap() int64 {
	var m runtime.MemStats
	for range 3 { // a sync.Pool keeps its content for two collections
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestMemoryOfAConnectionGrowsWithWhatHasArrived(t *testing.T) {
	h := open(t, func(c *Config, _ *locks.Config) { c.MaxFrame = 64 << 20 })
	before := heap()
	var held []*rawConn
	for range 20 { // each sends a length of 64 MiB and almost no data
		r := h.greeted()
		r.send([]byte{0x03, 0xff, 0xff, 0xff}, make([]byte, 10_000))
		held = append(held, r)
	}
	// When nothing is left in the socket, the daemon has read all bytes.
	for _, r := range held {
		check.Until(t, "the daemon read it", func() bool { return unsent(r.Conn.(*net.UnixConn)) == 0 })
	}
	if grown := heap() - before; grown > 8<<20 {
		t.Errorf("20 connections that announced 64 MiB each took %d bytes", grown)
	}
}

// unsent returns how many bytes of a socket the peer has not read yet.
func unsent(nc *net.UnixConn) (n int) {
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

func TestTooManyWaitsOfOneConnection(t *testing.T) {
	h := open(t, nil)
	r := h.greeted()
	for i := range maxWaits + 1 {
		r.send(wire.AppendRequest(nil, uint32(i+2), "kv.wait", p("key", "k", "version", 1, "timeout_ms", 60_000)))
	}
	id, _, err := r.next()
	wantError(t, "one too many", nil, err, wire.Unavailable)
	if id != maxWaits+2 {
		t.Errorf("the one that was refused is %d", id)
	}
}

// TestCloseTellsThoseWhoWaitToAskAgain: Waiting clients get an error, so that they ask the next
// daemon.
func TestCloseTellsThoseWhoWaitToAskAgain(t *testing.T) {
	h := open(t, nil)
	holder, waiting := h.visit(), h.greeted()
	holder.ask("session.open", "id", "abc", "token", "ta")
	waiting.send(wire.AppendRequest(nil, 2, "session.open", p("id", "abc", "token", "tb", "wait_ms", 60_000)))
	check.Until(t, "it waits", func() bool { return h.l.Waiting() == 1 })
	h.s.Close()
	_, _, err := waiting.next()
	if e := wantError(t, "the waiter", nil, err, wire.Unavailable); e != nil && detail(e, "reason") != "stopping" {
		t.Errorf("the reason is %v", detail(e, "reason"))
	}
	waiting.closed("after the answer")
	if _, err := holder.Call(t.Context(), "server.ping", nil); err == nil {
		t.Error("a connection outlived Close")
	}
}

// TestCloseLeavesNoRequestUnanswered: A client either gets its answer, or can't send the request.
func TestCloseLeavesNoRequestUnanswered(t *testing.T) {
	const clients = 20
	h := open(t, nil)
	var answered atomic.Int64
	var all sync.WaitGroup
	for range clients {
		r := h.greeted()
		all.Go(func() {
			for id := uint32(2); ; id++ {
				if _, err := r.Write(wire.AppendRequest(nil, id, "kv.incr_by", p("key", "n"))); err != nil {
					return
				}
				if _, _, err := r.next(); err != nil {
					t.Errorf("request %d was taken and not answered: %v", id, err)
					return
				}
				answered.Add(1)
			}
		})
	}
	check.Until(t, "they are at it", func() bool { return answered.Load() > 10*clients })
	h.s.Close()
	all.Wait()
	again := h.another(nil)
	again.s.Ready()
	if n := show(again.visit().ask("kv.get", "key", "n")); n != fmt.Sprint(answered.Load()) {
		t.Errorf("%d increments were acknowledged, %s were made", answered.Load(), n)
	}
}

// TestCloseLetsAClientFinishItsMessage: The server does not wait for a client that sends nothing.
func TestCloseLetsAClientFinishItsMessage(t *testing.T) {
	h := open(t, nil)
	h.s.net.DrainTimeout = limit
	set := wire.AppendRequest(nil, 2, "kv.set", p("key", "k", "value", strings.Repeat("v", 100_000)))
	r := h.greeted()
	r.send(set[:50_000])
	check.Until(t, "the first half is read", func() bool { return h.s.cfg.Tenant.InputBuffer.Used() > 40_000 })
	closed := make(chan struct{})
	go func() {
		h.s.Close()
		close(closed)
	}()
	check.Until(t, "the server closes", func() bool { _, err := net.Dial("unix", h.path); return err != nil })
	r.send(set[50_000:])
	r.expect(2)
	<-closed

	silent := open(t, nil)
	silent.greeted().send(set[:50_000])
	silent.s.Close()
}

func TestAConnectionAcceptedWhileClosingIsClosed(t *testing.T) {
	h := open(t, nil)
	h.s.Close()
	mine, theirs := sockets(t)
	h.s.accept(theirs)
	mine.SetDeadline(time.Now().Add(limit))
	if _, err := mine.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("it is served: %v", err)
	}
	if n := h.s.Connections(); n != 0 {
		t.Errorf("%d connections after Close", n)
	}
}

// sockets returns the two ends of a connection.
func sockets(t *testing.T) (a, b net.Conn) {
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

func TestBeforeItIsReady(t *testing.T) {
	h := open(t, nil).another(nil)
	v := h.visit()
	v.ask("server.ping")
	e := v.fails(wire.Unavailable, "", "session.open", "id", "abc", "token", "t")
	if e != nil && !strings.Contains(e.Message, "starting") {
		t.Errorf("its message is %q", e.Message)
	}
	h.s.Ready()
	v.ask("session.open", "id", "abc", "token", "t")
}

func TestTheLogHasNoCredentials(t *testing.T) {
	h := open(t, nil)
	const id, token, data = "abcdefSESSIONIDINFULL", "012345TOKENINFULL", "DATAINFULL"
	a, b := h.visit(), h.visit()
	fence := field(t, a.ask("session.open", "id", id, "token", token, "script", "/a.php"), "fence")
	b.fails(wire.Busy, "", "session.open", "id", id, "token", "999999"+token, "wait_ms", 1, "script", "/b.php")
	b.ask("session.destroy", "id", id)
	a.fails(wire.Refused, "destroyed", "session.commit", "id", id, "token", token, "fence", fence, "data", data, "ttl_ms", 60_000)
	a.ask("lock.acquire", "name", "name", "token", token, "bound", true)
	b.ask("session.force_release", "id", id)
	b.fails(wire.Protocol, "", "session.open", "id", id, "token", token, "bogus", data)
	a.Close()
	check.Until(t, "its locks are released", func() bool { return strings.Contains(h.log.String(), "without releasing it") })
	r := h.greeted()
	r.send(wire.AppendRequest(nil, 2, "kv.set", p("key", "k", "value", data)), []byte{0, 0, 0, byte(len(token))}, []byte(token))
	r.next()
	r.next()
	r.closed("garbage")
	log := h.log.String()
	for _, secret := range []string{"SESSIONID", "TOKENINFULL", "DATAINFULL"} {
		if strings.Contains(log, secret) {
			t.Errorf("the log has %s:\n%s", secret, log)
		}
	}
	for _, says := range []string{"session lock not granted", "holder_script=/a.php", "session write refused", "why=destroyed", "lock released by force", handleOf(id)} {
		if !strings.Contains(log, says) {
			t.Errorf("the log does not say %q:\n%s", says, log)
		}
	}
}

// TestAGetAllocatesNothing: from its frame to its answer.
func TestAGetAllocatesNothing(t *testing.T) {
	h := open(t, nil)
	h.visit().ask("kv.set", "key", "k", "value", "v")
	nc, _ := sockets(t)
	c, err := newConn(h.s, nc)
	check.Must(t, err)
	c.begin()
	c.greeted = true
	get := wire.AppendRequest(nil, 1, "kv.get", p("key", "k", "bucket", ""))
	if n := testing.AllocsPerRun(100, func() {
		c.Out = c.Out[:0]
		if used, err := c.Serve(get); used != len(get) || err != nil {
			t.Fatal(used, err)
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
	if _, value, err := wire.DecodeResponse(c.Out[wire.HeaderSize:]); show(value) != "v" {
		t.Errorf("answered %v, %v", value, err)
	}
}

// BenchmarkRaw measures only the daemon. The client sends prepared frames and reads the answers
// into one buffer.
func BenchmarkRaw(b *testing.B) {
	h := open(b, nil)
	for name, frames := range map[string][][]byte{
		"get": {wire.AppendRequest(nil, 1, "kv.get", p("key", "k"))},
		"open and release": {
			wire.AppendRequest(nil, 1, "session.open", p("id", "abc", "token", "0123456789abcdef0123456789abcdef", "lease_ms", 30_000)),
			wire.AppendRequest(nil, 2, "session.release", p("id", "abc", "token", "0123456789abcdef0123456789abcdef")),
		},
	} {
		b.Run(name, func(b *testing.B) {
			r := h.greeted()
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
