package overload

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// flood is the environment variable with the socket that the test binary floods when it runs as a
// separate process. In one process, flood and test would share more than the daemon.
const flood = "COATCHECK_TEST_FLOOD"

// flooding sends the data from standard input over many connections, again and again and as fast as
// possible. The first line has the number of connections and the number of bytes that are sent only
// once. It returns when the input ends.
func flooding(socket string) int {
	in := bufio.NewReader(os.Stdin)
	var connections, once, size int
	if _, err := fmt.Fscanln(in, &connections, &once, &size); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	requests := make([]byte, size)
	if _, err := io.ReadFull(in, requests); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	for range connections {
		nc, err := net.Dial("unix", socket)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		go io.Copy(io.Discard, nc)
		go func() {
			nc.Write(requests[:once])
			for {
				if _, err := nc.Write(requests[once:]); err != nil {
					return
				}
			}
		}()
	}
	fmt.Println("flooding")
	io.Copy(io.Discard, in)
	return 0
}

// asProcess runs the test binary as a process of its own, with a variable that says what it does.
// It ends when its standard input is closed, by end.
func asProcess(t *testing.T, variable string, command ...string) (
	in io.Writer, out io.Reader, end func(),
) {
	t.Helper()
	command = append(command, os.Args[0])
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), variable), os.Stderr
	stdin, err := cmd.StdinPipe()
	harness.Must(t, err)
	out, err = cmd.StdoutPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())
	end = sync.OnceFunc(func() {
		stdin.Close()
		cmd.Wait()
	})
	t.Cleanup(end)
	return stdin, out, end
}

// startFlood floods one of the daemon's sockets with requests until stop is called. Each connection
// sends once before the requests.
func startFlood(t *testing.T, d *harness.Daemon, socket string, connections int, once, requests []byte) (stop func()) {
	t.Helper()
	in, out, stop := asProcess(t, flood+"="+d.Path(socket))
	fmt.Fprintln(in, connections, len(once), len(once)+len(requests))
	in.Write(once)
	in.Write(requests)
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatalf("the flood did not begin: %v", err)
	}
	return stop
}

func noise(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// measureMedianCycle returns the median time to open and commit a session. Each observation is
// capped at the CPU time that the daemon used meanwhile: waiting behind another tenant's requests
// counts, but waiting for the OS to schedule the daemon on a loaded machine does not.
func measureMedianCycle(t *testing.T, d *harness.Daemon, c *harness.Client) time.Duration {
	t.Helper()
	const minSamples = 25
	var latencies []time.Duration
	for start := time.Now(); len(latencies) < minSamples || time.Since(start) < 300*time.Millisecond; {
		cpuBefore := readCPUTime(t, d.PID())
		elapsed := timeSessionCycle(c, len(latencies))
		latencies = append(latencies, min(elapsed, readCPUTime(t, d.PID())-cpuBefore))
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

func readCPUTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	clock := int32(^pid<<3 | 2) // equivalent to clock_getcpuclockid(3)
	var now unix.Timespec
	harness.Must(t, unix.ClockGettime(clock, &now))
	return time.Duration(now.Nano())
}

// fill sends many requests over one connection and waits for the answers.
func fill(t *testing.T, d *harness.Daemon, n int, request func(i int) []byte) {
	t.Helper()
	connect(t, d, "s", 1, func(nc net.Conn) error {
		if err := greet(nc); err != nil {
			return err
		}
		answered := make(chan error, 1)
		go func() { answered <- frames(nc, n) }()
		w := bufio.NewWriterSize(nc, 64<<10)
		for i := range n {
			w.Write(request(i))
		}
		if err := w.Flush(); err != nil {
			return err
		}
		return <-answered
	})
}

// resp encodes commands of the Redis protocol.
func resp(commands ...string) []byte {
	var b strings.Builder
	for _, c := range commands {
		b.WriteString(harness.Command(strings.Fields(c)...))
	}
	return []byte(b.String())
}

// The limits for a visitor's session cycle while another tenant's connections send long requests:
// ten times the time alone, or turnAfter if the machine is busy with something else. Before long
// requests paused, a cycle took 20 to 160 ms.
const (
	mostTimes = 10
	turnAfter = 10 * time.Millisecond
)

// TestLongRequestsOfOneTenantDoNotHoldOthersUp uses requests that are short to send and take long
// to run, and a flood of short ones.
func TestLongRequestsOfOneTenantDoNotHoldOthersUp(t *testing.T) {
	const entries = 50_000
	d := harness.StartDaemon(t, "resp = 'unix:DIR/resp'\n[tenants.visited]\nsocket = 'DIR/visited'\n")
	fill(t, d, entries, func(i int) []byte {
		return request("session.commit", "id", fmt.Sprintf("%032d", i), "data", "cart", "ttl_ms", 3_600_000)
	})
	fill(t, d, entries, func(i int) []byte { return request("kv.set", "key", fmt.Sprintf("%0100d", i), "value", "v") })
	fill(t, d, entries/4, func(i int) []byte {
		return request("lock.acquire", "name", fmt.Sprint(i), "token", "t", "shared", true, "lease_ms", 3_600_000)
	})
	fill(t, d, entries/4, func(i int) []byte { return request("kv.set", "key", "k", "value", "v", "bucket", fmt.Sprint("b", i)) })
	c := d.Redis("")
	for i := range 100 {
		var fields strings.Builder
		for k := range entries / 100 {
			fmt.Fprintf(&fields, " f%d-%d v", i, k)
		}
		c.Do(strings.Fields("HSET hash" + fields.String())...)
	}
	c.Do("SET", "large", string(noise(15<<20)))
	c.Do("SET", "zeros", string(make([]byte, 15<<20)))
	many := strings.Repeat(" k", 10_000)

	visitor := d.Dial("visited")
	alone := measureMedianCycle(t, d, visitor)
	for what, long := range map[string][]byte{
		"gets":      bytes.Repeat(request("kv.get", "key", "k"), 100),
		"sessions":  request("server.sessions", "handle", "zz"),
		"locks":     request("server.locks", "limit", 1),
		"lock list": request("lock.list", "starts_with", "zz"),
		"status":    request("server.status"),
		"scan":      request("kv.scan", "starts_with", "zz"),
		"KEYS":      resp("KEYS *0*0*0*0*0*0*1*z"),
		"SCAN":      resp("SCAN 0 MATCH *z COUNT 10000"),
		"INFO":      resp("INFO"),
		"DBSIZE":    resp("DBSIZE"),
		"HKEYS":     resp("HKEYS hash"),
		"MGET":      resp("MGET" + many),
		"EXISTS":    resp("EXISTS" + many),
		"EXEC":      resp("MULTI", "EXISTS"+many, "EXEC"),
		"APPEND":    resp("APPEND large x", "APPEND zeros x"),
		"RENAME":    resp("RENAME large other", "RENAME other large"),
		"FLUSHDB":   resp("SELECT 5", "FLUSHDB", "SELECT 0"),
	} {
		socket, once := "resp", []byte(nil)
		if long[0] != '*' {
			socket, once = "s", hello()
		}
		t.Run(what, func(t *testing.T) {
			defer startFlood(t, d, socket, 8, once, long)()
			took := measureMedianCycle(t, d, visitor)
			t.Logf("%v, %.1f times as long as alone", took.Round(time.Microsecond), float64(took)/float64(alone))
			if took > max(mostTimes*alone, turnAfter) {
				t.Errorf("alone it takes %v", alone)
			}
		})
	}
}

// TestAppendsInOneStepTakeLittle: they take little memory and disk space, however large the values
// are. Before, 9 KB of commands could end a daemon at 3 GiB.
func TestAppendsInOneStepTakeLittle(t *testing.T) {
	d := harness.StartDaemon(t, "resp = 'unix:DIR/resp'\ndata = 'DIR/data'\n")
	c := d.Redis("")
	c.Do("SET", "large", string(noise(15<<20)))
	c.Do("SET", "zeros", string(make([]byte, 15<<20)))
	written, resident := d.Metric("coatcheck_journal_written_bytes_total"), d.Resident()
	c.Do("MULTI")
	for range 150 {
		c.Do("APPEND", "large", "x")
		c.Do("APPEND", "zeros", "x")
	}
	if reply := c.Ask("EXEC"); !strings.HasSuffix(reply, fmt.Sprint(15<<20+150, "]")) {
		t.Fatalf("the last reply is %.99s", reply[max(0, len(reply)-99):])
	}
	if took := d.Metric("coatcheck_journal_written_bytes_total") - written; took > 100_000 {
		t.Errorf("they take %v bytes on the disk", took)
	}
	if took := d.Resident() - resident; took > 64<<20 {
		t.Errorf("they take %d MiB of memory", took>>20)
	}
}
