package overload

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Rejections must also be rate-limited in the log.
func TestConnectionLimit_RejectsWithReason(t *testing.T) {
	d := harness.StartDaemon(t, "limits.connections = 10\nresp = 'unix:DIR/resp'\n[tenants.other]\nsocket = 'DIR/other'\n")
	first := connect(t, d, "s", 9, handshake)
	d.Dial("other").MustCall("server.ping") // the limit is shared by all tenants
	const rejected = 300
	connect(t, d, "s", rejected, func(nc net.Conn) error {
		defer nc.Close()
		if err := handshake(nc); !strings.Contains(fmt.Sprint(err), "unavailable: the daemon has reached its limit of 10 connections (limits.connections)") {
			return fmt.Errorf("unexpected error above the limit: %w", err)
		}
		return nil
	})
	connect(t, d, "resp", 10, func(net.Conn) error { return nil })
	d.AwaitMetric("coatcheck_resp_connections", 10)
	connect(t, d, "resp", rejected, func(nc net.Conn) error {
		defer nc.Close()
		reply := make([]byte, 100)
		n, err := nc.Read(reply)
		if string(reply[:n]) != "-ERR max number of clients reached\r\n" {
			return fmt.Errorf("unexpected reply above the limit: %q, %w", reply[:n], err)
		}
		return nil
	})
	if n := d.Metric("coatcheck_connections_rejected_total"); n != rejected {
		t.Errorf("rejection count = %v, want %d", n, rejected)
	}
	first[0].Close()
	d.AwaitMetric("coatcheck_connections", 9)
	d.Dial("s").MustCall("server.ping")
	d.Stop() // flushes the log
	if n := strings.Count(d.Log(), "connection rejected: connection limit reached"); n < 2 || n > 6 {
		t.Errorf("%d rejections produced %d log lines, want 2 to 6", 2*rejected, n)
	}
}

// maxBytesPerIdleConn leaves headroom over the measured 16 KiB, of which 6 KiB is goroutine stack
// and most of the rest is uncollected garbage.
const maxBytesPerIdleConn = 24 << 10

// Each connection transfers 32 KiB in both directions before it goes idle.
func TestIdleConnections_UseBoundedMemory(t *testing.T) {
	check.Slow(t)
	const n = 9_900 // the daemon's limit is 10,000
	d := harness.StartDaemon(t, "")
	d.Dial("s").MustCall("kv.set", "key", "k", "value", make([]byte, 32<<10))
	measureGrowth := trackGrowth(d)
	connect(t, d, "s", n, func(nc net.Conn) error {
		if err := handshake(nc); err != nil {
			return err
		}
		if _, err := nc.Write(request("kv.get", "key", "k", "bucket", "")); err != nil {
			return err
		}
		if err := readResponses(nc, 1); err != nil {
			return err
		}
		if _, err := nc.Write(request("kv.set", "key", "k", "value", make([]byte, 32<<10))); err != nil {
			return err
		}
		return readResponses(nc, 1)
	})
	perConn := measureGrowth() / n
	t.Logf("%d bytes for each of %d idle connections", perConn, n)
	if perConn > maxBytesPerIdleConn {
		t.Errorf("an idle connection uses %d bytes, want at most %d", perConn, maxBytesPerIdleConn)
	}
	d.Dial("s").MustCall("kv.get", "key", "k")
}

// A slowloris attack: 1,000 clients send nothing, or trickle a message one byte at a time.
func TestMessageTimeout_DisconnectsSlowClients(t *testing.T) {
	d := harness.StartDaemon(t, "limits.message_timeout = '2s'\nresp = 'unix:DIR/resp'\n")
	silent := connect(t, d, "s", 100, func(net.Conn) error { return nil })
	slow := connect(t, d, "s", 800, handshake)
	redis := connect(t, d, "resp", 100, func(net.Conn) error { return nil })
	frame, command := request("kv.get", "key", strings.Repeat("k", 1000)), harness.Command("GET", strings.Repeat("k", 1000))
	start := time.Now()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for i := 0; d.Metric("coatcheck_connections") > 0 || d.Metric("coatcheck_resp_connections") > 0; i++ {
		for _, nc := range slow {
			nc.Write(frame[i : i+1]) // an error means that the daemon closed the connection
		}
		for _, nc := range redis {
			nc.Write([]byte{command[i]})
		}
		if time.Since(start) > harness.Timeout {
			t.Fatalf("after %v, %v clients are still connected", time.Since(start), d.Metric("coatcheck_connections"))
		}
		<-tick.C
	}
	if elapsed := time.Since(start); elapsed < time.Second {
		t.Errorf("clients were disconnected too early, after %v", elapsed)
	}
	for name, c := range map[string]struct {
		nc   net.Conn
		want string
	}{
		"silent": {silent[0], "timed out after 2s waiting for hello"},
		"slow":   {slow[0], "timed out after 2s waiting for the rest of the request"},
	} {
		var e *client.Error
		if err := readResponses(c.nc, 1); !errors.As(err, &e) || e.Code != client.Protocol || e.Message != c.want {
			t.Errorf("%s client: unexpected error %v", name, err)
		}
	}
	if reply, _ := io.ReadAll(redis[0]); !strings.Contains(string(reply), "waiting for the rest of the command") {
		t.Errorf("RESP client: unexpected reply %q", reply)
	}
	if n := strings.Count(d.Log(), "connection closed"); n > 6 {
		t.Errorf("got %d log lines, want at most 6", n)
	}
}

// partialFrame returns the header and first bytes of an n-byte frame.
func partialFrame(n uint32) []byte {
	return append(binary.BigEndian.AppendUint32(nil, n), 0x94, 0, 2)
}

// gcHeadroom allows for uncollected garbage (see sidecar/internal/gctuner) and for freed memory
// that has not been returned to the kernel.
const gcHeadroom = 160 << 20

// Clients that exceed the limit are disconnected with an error. Other tenants are unaffected.
func TestInputBuffer_IsLimitedPerTenant(t *testing.T) {
	const limit = 32 << 20
	chunk := make([]byte, 1<<20)
	for socket, header := range map[string]string{"s": string(hello()) + string(partialFrame(16<<20)), "resp": "*2\r\n$4\r\nECHO\r\n$16000000\r\n"} {
		t.Run(socket, func(t *testing.T) {
			// The memory limit bounds garbage. Without it, growth depends on how soon the collector is retuned.
			d := harness.StartDaemon(t, "memory.limit = '64MiB'\nlimits.input_buffer = '32MiB'\nresp = 'unix:DIR/resp'\n[tenants.b]\nsocket = 'DIR/b'\n")
			measureGrowth := trackGrowth(d)
			conns := connect(t, d, socket, 500, func(nc net.Conn) error {
				io.WriteString(nc, header)
				go nc.Write(chunk) // blocks while the daemon waits for quota, and fails once it gives up
				return nil
			})
			harness.Eventually(t, harness.Timeout, "clients above the limit are disconnected", func() (bool, string) {
				rejected := d.Metric(`coatcheck_tenant_rejections_total{reason="input_buffer",tenant="default"}`)
				return rejected >= 450, fmt.Sprint(rejected)
			})
			if growth := measureGrowth(); growth > limit+gcHeadroom {
				t.Errorf("RSS grew by %d bytes for %d bytes of input", growth, 500*len(chunk))
			}
			d.Dial("b").MustCall("kv.set", "key", "k", "value", make([]byte, 15<<20))
			for _, nc := range conns {
				nc.Close()
			}
			d.AwaitMetric(`coatcheck_tenant_connections{tenant="default"}`, 0)
			// Closing the connections must have released their quota.
			d.Dial("s").MustCall("kv.set", "key", "k", "value", make([]byte, 15<<20))
			d.Stop() // flushes the log
			if n := strings.Count(d.Log(), "connection closed: input buffer limit reached"); n < 1 || n > 3 {
				t.Errorf("got %d log lines, want 1 to 3", n)
			}
		})
	}
}

// The limit is shared by all of a tenant's clients, across both protocols.
func TestOutputBuffer_IsLimitedPerTenant(t *testing.T) {
	check.Slow(t)
	const limit, size = 32 << 20, 4 << 20
	for socket, payload := range map[string]string{
		"resp": harness.Command("GET", "k"),
		"s":    string(hello()) + string(request("kv.get", "key", "k")),
	} {
		t.Run(socket, func(t *testing.T) {
			d := harness.StartDaemon(t, "limits.output_buffer = '32MiB'\nredis.max_reply = '8MiB'\nresp = 'unix:DIR/resp'\n[tenants.b]\nsocket = 'DIR/b'\n")
			for _, socket := range []string{"s", "b"} {
				c := d.Dial(socket)
				c.MustCall("kv.set", "key", "k", "value", randomBytes(size))
				c.Close()
			}
			measureGrowth := trackGrowth(d)
			const n = 200
			conns := connect(t, d, socket, n, func(nc net.Conn) error {
				_, err := io.WriteString(nc, payload)
				return err
			})
			harness.Eventually(t, harness.Timeout, "responses above the limit are rejected", func() (bool, string) {
				rejected := d.Metric(`coatcheck_tenant_rejections_total{reason="output_buffer",tenant="default"}`)
				return rejected >= n-limit/size, fmt.Sprint(rejected)
			})
			if growth := measureGrowth(); growth > limit+gcHeadroom {
				t.Errorf("RSS grew by %d bytes for %d bytes of responses", growth, n*size)
			}
			if v := d.Dial("b").MustCall("kv.get", "key", "k"); len(v.([]byte)) != size {
				t.Errorf("another tenant read only %d bytes", len(v.([]byte)))
			}
			for _, nc := range conns {
				nc.Close()
			}
			d.AwaitMetric(`coatcheck_tenant_connections{tenant="default"}`, 0)
			if v := d.Dial("s").MustCall("kv.get", "key", "k"); len(v.([]byte)) != size {
				t.Errorf("read only %d bytes after the stalled clients disconnected", len(v.([]byte)))
			}
			d.Stop() // flushes the log
			logLines := strings.Count(d.Log(), "request rejected: output buffer limit reached")
			logLines += strings.Count(d.Log(), "connection closed: write timed out")
			if logLines < 1 || logLines > 3 {
				t.Errorf("got %d log lines, want 1 to 3", logLines)
			}
		})
	}
}

// The servers of a cluster have no Redis endpoint, so their buffers are not sized for such a reply.
func TestOutputBuffer_FitsLargeRedisReplyByDefault(t *testing.T) {
	const size, copies = 1 << 20, 20
	c := harness.StartDaemon(t, "memory.limit = '256MiB'\nresp = 'unix:DIR/resp'\n").Redis()
	if reply := c.DoString("SET", "k", strings.Repeat("v", size)); reply != "+OK" {
		t.Fatalf("SET = %s", reply)
	}
	if reply := c.DoString(strings.Fields("MGET" + strings.Repeat(" k", copies))...); len(reply) < copies*size {
		t.Errorf("MGET = %.200s, want %d values", reply, copies)
	}
}

// Such an MGET is read in many batches, each of which needs a little more memory.
func TestOutputBuffer_FitsMGetOfManySmallValues(t *testing.T) {
	const size, copies = 500, 30_000
	c := harness.StartDaemon(t, "memory.limit = '16MiB'\nresp = 'unix:DIR/resp'\n").Redis()
	if reply := c.DoString("SET", "k", strings.Repeat("v", size)); reply != "+OK" {
		t.Fatalf("SET = %s", reply)
	}
	if reply := c.DoString(strings.Fields("MGET" + strings.Repeat(" k", copies))...); len(reply) < copies*size {
		t.Errorf("MGET = %.200s, want %d values", reply, copies)
	}
}

// Each client has 128 waits pending on one key, and does not read when a large value wakes them.
func TestWait_UnreadResponsesUseBoundedMemory(t *testing.T) {
	const clients, waits, size = 4, 128, 15 << 20
	d := harness.StartDaemon(t, "")
	writer := d.Dial("s")
	version := harness.Field(t, writer.MustCall("kv.wait", "key", "k"), "version")
	var requests []byte
	for range waits {
		requests = append(requests, request("kv.wait", "key", "k", "version", version, "timeout_ms", 60_000)...)
	}
	connect(t, d, "s", clients, func(nc net.Conn) error {
		if err := handshake(nc); err != nil {
			return err
		}
		_, err := nc.Write(requests)
		return err
	})
	d.AwaitMetric(`coatcheck_tenant_waiters{tenant="default"}`, clients*waits)
	measureGrowth := trackGrowth(d)
	writer.MustCall("kv.set", "key", "k", "value", make([]byte, size))
	d.AwaitMetric(`coatcheck_tenant_waiters{tenant="default"}`, clients*(waits-1))
	// Allow for the value, the request that set it, and one response per client in a growing
	// buffer.
	if growth := measureGrowth(); growth > (4+3*clients)*size {
		t.Errorf("%d unread responses use %d MiB", clients*waits, growth>>20)
	}
	writer.MustCall("server.ping")
}
