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
	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestTooManyConnectionsAreToldSo: the daemon also limits the log lines about refused connections.
func TestTooManyConnectionsAreToldSo(t *testing.T) {
	d := harness.StartDaemon(t, "limits.connections = 10\nredis.connections = 10\nresp = 'unix:DIR/resp'\n[tenants.other]\nsocket = 'DIR/other'\n")
	first := connect(t, d, "s", 9, greet)
	d.Dial("other").Ask("server.ping") // the sockets of all tenants count together
	const refused = 300
	connect(t, d, "s", refused, func(nc net.Conn) error {
		defer nc.Close()
		if err := greet(nc); !strings.Contains(fmt.Sprint(err), "unavailable: 10 connections on this daemon are open, which is the limit (limits.connections)") {
			return fmt.Errorf("one too many was told: %w", err)
		}
		return nil
	})
	connect(t, d, "resp", 10, func(net.Conn) error { return nil })
	d.AwaitMetric("coatcheck_resp_connections", 10)
	connect(t, d, "resp", refused, func(nc net.Conn) error {
		defer nc.Close()
		reply := make([]byte, 100)
		n, err := nc.Read(reply)
		if string(reply[:n]) != "-ERR max number of clients reached\r\n" {
			return fmt.Errorf("one too many was told %q, %w", reply[:n], err)
		}
		return nil
	})
	if n := strings.Count(d.Log(), "connection refused: too many"); n < 2 || n > 6 {
		t.Errorf("%d refusals made %d lines", 2*refused, n)
	}
	if n := d.Metric("coatcheck_connections_rejected_total"); n != refused {
		t.Errorf("the metric counts %v", n)
	}
	first[0].Close()
	d.AwaitMetric("coatcheck_connections", 9)
	d.Dial("s").Ask("server.ping")
}

// perIdle is the largest memory that an idle connection may take in the daemon, in bytes. The
// measured value was 16 KiB. Of that, the stack of its goroutine takes 6 KiB, and most of the rest
// is garbage that is not collected yet.
const perIdle = 24 << 10

// TestTenThousandIdleConnections: each connection has sent and received 32 KiB before it became
// idle.
func TestTenThousandIdleConnections(t *testing.T) {
	const n = 9_900 // the daemon's limit is 10,000
	d := harness.StartDaemon(t, "")
	d.Dial("s").Ask("kv.set", "key", "k", "value", make([]byte, 32<<10))
	before := d.Resident()
	connect(t, d, "s", n, func(nc net.Conn) error {
		if err := greet(nc); err != nil {
			return err
		}
		if _, err := nc.Write(request("kv.get", "key", "k", "bucket", "")); err != nil {
			return err
		}
		if err := frames(nc, 1); err != nil {
			return err
		}
		if _, err := nc.Write(request("kv.set", "key", "k", "value", make([]byte, 32<<10))); err != nil {
			return err
		}
		return frames(nc, 1)
	})
	each := (d.Resident() - before) / n
	t.Logf("%d bytes for each of %d idle connections", each, n)
	if each > perIdle {
		t.Errorf("an idle connection takes %d bytes, more than %d", each, perIdle)
	}
	d.Dial("s").Ask("kv.get", "key", "k")
}

// TestClientsThatNeverFinishAreCutOff: a thousand clients send one byte from time to time, and
// never finish their hello or their message.
func TestClientsThatNeverFinishAreCutOff(t *testing.T) {
	d := harness.StartDaemon(t, "limits.message_timeout = '2s'\nresp = 'unix:DIR/resp'\n")
	silent := connect(t, d, "s", 100, func(nc net.Conn) error { return nil })
	slow := connect(t, d, "s", 800, greet)
	redis := connect(t, d, "resp", 100, func(nc net.Conn) error { return nil })
	frame, command := request("kv.get", "key", strings.Repeat("k", 1000)), harness.Command("GET", strings.Repeat("k", 1000))
	began := time.Now()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for i := 0; d.Metric("coatcheck_connections") > 0 || d.Metric("coatcheck_resp_connections") > 0; i++ {
		for _, nc := range slow {
			nc.Write(frame[i : i+1]) // an error means that the daemon closed the connection
		}
		for _, nc := range redis {
			nc.Write([]byte{command[i]})
		}
		if time.Since(began) > harness.Patience {
			t.Fatalf("after %v %v of them are still connected", time.Since(began), d.Metric("coatcheck_connections"))
		}
		<-tick.C
	}
	if took := time.Since(began); took < time.Second {
		t.Errorf("they were cut off after %v", took)
	}
	for name, c := range map[string]struct {
		nc   net.Conn
		want string
	}{
		"silent": {silent[0], "hello did not arrive whole within 2s"},
		"slow":   {slow[0], "a message that was begun did not arrive whole within 2s"},
	} {
		var e *client.Error
		if err := frames(c.nc, 1); !errors.As(err, &e) || e.Code != client.Protocol || e.Message != c.want {
			t.Errorf("the %s client is told %v", name, err)
		}
	}
	if reply, _ := io.ReadAll(redis[0]); !strings.Contains(string(reply), "has not arrived whole") {
		t.Errorf("the client of the Redis protocol is told %q", reply)
	}
	if n := strings.Count(d.Log(), "connection closed"); n > 6 {
		t.Errorf("1000 clients made %d lines", n)
	}
}

// announced returns the head of a frame of n bytes, and a few of the bytes.
func announced(n uint32) []byte {
	return append(binary.BigEndian.AppendUint32(nil, n), 0x94, 0, 2)
}

// garbage is the memory that the daemon may have in addition to what it uses: garbage that is not
// collected yet (see sidecar/internal/app/gc.go), and freed memory that the kernel has not got back yet.
const garbage = 160 << 20

// TestUnfinishedBytesOfATenantAreBounded: clients above the limit get an error and their
// connections are closed. Another tenant is not affected.
func TestUnfinishedBytesOfATenantAreBounded(t *testing.T) {
	const bound = 32 << 20
	half := make([]byte, 1<<20)
	for socket, head := range map[string]string{"s": string(hello()) + string(announced(16<<20)), "resp": "*2\r\n$4\r\nECHO\r\n$16000000\r\n"} {
		t.Run(socket, func(t *testing.T) {
			d := harness.StartDaemon(t, "limits.input_buffer = '32MiB'\nresp = 'unix:DIR/resp'\n[tenants.b]\nsocket = 'DIR/b'\n")
			before := d.Resident()
			conns := connect(t, d, socket, 500, func(nc net.Conn) error {
				io.WriteString(nc, head)
				nc.Write(half) // an error means that the daemon closed the connection
				return nil
			})
			harness.Eventually(t, harness.Patience, "those above the bound are cut off", func() (bool, string) {
				refused := d.Metric(`coatcheck_tenant_rejections_total{reason="input_buffer",tenant="default"}`)
				return refused >= 450, fmt.Sprint(refused)
			})
			if grown := d.Resident() - before; grown > bound+garbage {
				t.Errorf("the daemon grew by %d bytes for %d that were sent", grown, 500*len(half))
			}
			d.Dial("b").Ask("kv.set", "key", "k", "value", make([]byte, 15<<20))
			for _, nc := range conns {
				nc.Close()
			}
			d.AwaitMetric(`coatcheck_tenant_connections{tenant="default"}`, 0)
			// The memory of the closed connections is free again.
			d.Dial("s").Ask("kv.set", "key", "k", "value", make([]byte, 15<<20))
			if n := strings.Count(d.Log(), "connection closed: too many unfinished"); n < 1 || n > 3 {
				t.Errorf("the log has %d lines of it", n)
			}
		})
	}
}

// TestAnswersThatNobodyReadsAreBounded: one limit covers all clients of a tenant and both
// protocols.
func TestAnswersThatNobodyReadsAreBounded(t *testing.T) {
	const bound, size = 32 << 20, 4 << 20
	for socket, ask := range map[string]string{
		"resp": harness.Command("GET", "k"),
		"s":    string(hello()) + string(request("kv.get", "key", "k")),
	} {
		t.Run(socket, func(t *testing.T) {
			d := harness.StartDaemon(t, "limits.output_buffer = '32MiB'\nredis.max_reply = '8MiB'\nresp = 'unix:DIR/resp'\n[tenants.b]\nsocket = 'DIR/b'\n")
			for _, socket := range []string{"s", "b"} {
				c := d.Dial(socket)
				c.Ask("kv.set", "key", "k", "value", noise(size))
				c.Close()
			}
			before := d.Resident()
			const n = 200
			conns := connect(t, d, socket, n, func(nc net.Conn) error {
				_, err := io.WriteString(nc, ask)
				return err
			})
			harness.Eventually(t, harness.Patience, "answers above the bound are refused", func() (bool, string) {
				refused := d.Metric(`coatcheck_tenant_rejections_total{reason="output_buffer",tenant="default"}`)
				return refused >= n-bound/size, fmt.Sprint(refused)
			})
			if grown := d.Resident() - before; grown > bound+garbage {
				t.Errorf("the daemon grew by %d bytes for answers of %d", grown, n*size)
			}
			if v := d.Dial("b").Ask("kv.get", "key", "k"); len(v.([]byte)) != size {
				t.Errorf("another tenant reads %d bytes", len(v.([]byte)))
			}
			for _, nc := range conns {
				nc.Close()
			}
			d.AwaitMetric(`coatcheck_tenant_connections{tenant="default"}`, 0)
			if v := d.Dial("s").Ask("kv.get", "key", "k"); len(v.([]byte)) != size {
				t.Errorf("what the others had was not given back: %d bytes", len(v.([]byte)))
			}
			said := strings.Count(d.Log(), "answer refused: other answers use the memory")
			said += strings.Count(d.Log(), "connection closed: write timed out")
			if said < 1 || said > 3 {
				t.Errorf("the log has %d lines of it", said)
			}
		})
	}
}

// TestManyWhoWaitForOneChange: each of a few clients waits 128 times for the same key. They read
// nothing when its value becomes large.
func TestManyWhoWaitForOneChange(t *testing.T) {
	const clients, waits, size = 4, 128, 15 << 20
	d := harness.StartDaemon(t, "")
	writer := d.Dial("s")
	version := harness.Field(t, writer.Ask("kv.wait", "key", "k"), "version")
	var all []byte
	for range waits {
		all = append(all, request("kv.wait", "key", "k", "version", version, "timeout_ms", 60_000)...)
	}
	connect(t, d, "s", clients, func(nc net.Conn) error {
		if err := greet(nc); err != nil {
			return err
		}
		_, err := nc.Write(all)
		return err
	})
	d.AwaitMetric(`coatcheck_tenant_waiters{tenant="default"}`, clients*waits)
	before := d.Resident()
	writer.Ask("kv.set", "key", "k", "value", make([]byte, size))
	d.AwaitMetric(`coatcheck_tenant_waiters{tenant="default"}`, clients*(waits-1))
	// The daemon may keep the value, the message that set it, and for each client one answer in a
	// growing buffer.
	if grown := d.Resident() - before; grown > (4+3*clients)*size {
		t.Errorf("%d answers that nobody reads take %d MiB", clients*waits, grown>>20)
	}
	writer.Ask("server.ping")
}
