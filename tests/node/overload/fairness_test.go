package overload

import (
	"bufio"
	"bytes"
	"errors"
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

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// floodEnv makes the test binary flood the named socket. A separate process keeps the flood from
// competing with the measuring client for the Go scheduler.
const floodEnv = "COATCHECK_TEST_FLOOD"

// runFlood reads a payload from stdin and sends it repeatedly over many connections until stdin is
// closed. The first input line holds the connection count, the size of the preamble, which is sent
// only once, and the total size.
func runFlood(socket string) int {
	in := bufio.NewReader(os.Stdin)
	var connections, preambleSize, size int
	if _, err := fmt.Fscanln(in, &connections, &preambleSize, &size); err != nil {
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
			nc.Write(requests[:preambleSize])
			for {
				if _, err := nc.Write(requests[preambleSize:]); err != nil {
					return
				}
			}
		}()
	}
	fmt.Println("flooding")
	io.Copy(io.Discard, in)
	return 0
}

// startHelperProcess re-executes the test binary with an environment variable that selects its
// role. stop closes its stdin and waits for it to exit.
func startHelperProcess(t *testing.T, variable string, command ...string) (
	in io.Writer, out io.Reader, stop func(),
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
	stop = sync.OnceFunc(func() {
		stdin.Close()
		cmd.Wait()
	})
	t.Cleanup(stop)
	return stdin, out, stop
}

// startFlood floods a socket with requests until stop is called. Each connection sends preamble
// first.
func startFlood(t *testing.T, d *harness.Daemon, socket string, connections int, preamble, requests []byte) (stop func()) {
	t.Helper()
	in, out, stop := startHelperProcess(t, floodEnv+"="+d.Path(socket))
	fmt.Fprintln(in, connections, len(preamble), len(preamble)+len(requests))
	in.Write(preamble)
	in.Write(requests)
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatalf("flood did not start: %v", err)
	}
	return stop
}

// requireAccepted sends RESP commands, or copies of a native request, and fails if they are rejected.
// A flood discards its responses, so it would not notice that it causes only cheap errors.
func requireAccepted(t *testing.T, d *harness.Daemon, payload []byte) {
	t.Helper()
	if d.Cluster != nil {
		return // a valid request for 15 MiB can time out, and the standalone run checks the same payloads
	}
	if payload[0] != '*' {
		nc := connect(t, d, "s", 1, handshake)[0]
		defer nc.Close()
		if err := sendPipeline(nc, 0, 1, func(int) []byte { return payload }); err != nil {
			t.Fatalf("%.60q: %v", payload, err)
		}
		return
	}
	c := d.Redis()
	c.Send(string(payload) + harness.Command("PING"))
	for reply := c.Reply(); reply.Text != "PONG"; reply = c.Reply() {
		if reply.Kind == '-' {
			t.Fatalf("%.60q: %v", payload, reply)
		}
	}
}

func randomBytes(n int) []byte {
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
	var latencies, wallTimes []time.Duration
	for start := time.Now(); len(latencies) < minSamples || time.Since(start) < 300*time.Millisecond; {
		measureCPUTime := trackCPUTime(t, d)
		elapsed := timeSessionCycle(c, len(latencies))
		latencies = append(latencies, min(elapsed, measureCPUTime()))
		wallTimes = append(wallTimes, elapsed)
	}
	// The cap would hide a stall that uses no CPU. Load on the machine delays some cycles but not
	// all, so the fastest must meet the limit in wall time too.
	slices.Sort(wallTimes)
	if fastest := wallTimes[0]; fastest > minLatencyLimit {
		t.Errorf("shortest wall time of a session cycle = %v, want at most %v", fastest, minLatencyLimit)
	}
	if median := wallTimes[len(wallTimes)/2]; median > maxWallTime {
		t.Errorf("median wall time of a session cycle = %v, want at most %v", median, maxWallTime)
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

// trackCPUTime returns a function that reports the CPU time that the busiest node has used since.
func trackCPUTime(t *testing.T, d *harness.Daemon) (measureCPUTime func() time.Duration) {
	return trackIncrease(d, func(node *harness.Daemon) time.Duration {
		clock := int32(^node.PID()<<3 | 2) // equivalent to clock_getcpuclockid(3)
		var now unix.Timespec
		harness.Must(t, unix.ClockGettime(clock, &now))
		return time.Duration(now.Nano())
	})
}

// pipelineRequests sends n requests in no particular order, and waits for all responses. It uses
// several connections, because in a cluster each session write waits for its predecessor's fsync.
func pipelineRequests(t *testing.T, d *harness.Daemon, n int, request func(i int) []byte) {
	t.Helper()
	const connections, depth = 64, 50
	errs := make([]error, connections)
	var wg sync.WaitGroup
	for c, nc := range connect(t, d, "s", connections, handshake) {
		wg.Go(func() {
			defer nc.Close()
			for first := c * depth; first < n && errs[c] == nil; first += connections * depth {
				errs[c] = sendPipeline(nc, first, min(depth, n-first), request)
			}
		})
	}
	wg.Wait()
	harness.Must(t, errors.Join(errs...))
}

// sendPipeline sends count requests at once, and returns the error of the last.
func sendPipeline(nc net.Conn, first, count int, request func(i int) []byte) error {
	var requests net.Buffers
	for i := range count {
		requests = append(requests, request(first+i))
	}
	nc.SetDeadline(time.Now().Add(harness.Timeout))
	if _, err := requests.WriteTo(nc); err != nil {
		return err
	}
	return readResponses(nc, count)
}

// encodeCommands encodes space-separated commands as RESP.
func encodeCommands(commands ...string) []byte {
	var b strings.Builder
	for _, c := range commands {
		b.WriteString(harness.Command(strings.Fields(c)...))
	}
	return []byte(b.String())
}

// findKeyInGroupOf returns another key that can be in a transaction with key.
func findKeyInGroupOf(t *testing.T, d *harness.Daemon, c *harness.Redis, key string) string {
	t.Helper()
	if !d.Differs("Transactions") {
		return "other"
	}
	for i := range 1_000 {
		other := fmt.Sprint("other", i)
		c.Do("MULTI")
		reply := c.DoString("EXISTS", key, other)
		c.Do("DISCARD")
		if reply == "+QUEUED" {
			return other
		}
	}
	t.Fatalf("found no key in the group of %s", key)
	return ""
}

// Another client's load may slow a session cycle by maxSlowdown, or to minLatencyLimit. While all
// processors are busy, the Go runtime polls the network every 10 to 20 ms, and a cycle takes two
// round trips.
const (
	maxSlowdown     = 10
	minLatencyLimit = 40 * time.Millisecond
)

// maxWallTime is the median duration of a session cycle above which a client counts as stalled.
const maxWallTime = 250 * time.Millisecond

// One client pipelines small requests that are expensive to execute, or many cheap ones. It may
// occupy one processor, but nothing that the other clients need.
func TestFairness_ExpensiveRequestsDoNotStallOtherClients(t *testing.T) {
	check.Slow(t)
	const entries = 50_000
	d := harness.NewDaemon(t, "resp = 'unix:DIR/resp'\n[tenants.other]\nsocket = 'DIR/other'\n")
	for _, node := range d.Nodes() {
		node.Env = append(node.Env, "GOMAXPROCS=2")
	}
	d.Start()
	d.AwaitLog("msg=ready")
	pipelineRequests(t, d, entries, func(i int) []byte {
		return request("session.commit", "id", fmt.Sprintf("%032d", i), "data", "cart", "ttl_ms", 3_600_000)
	})
	pipelineRequests(t, d, entries, func(i int) []byte { return request("kv.set", "key", fmt.Sprintf("%0100d", i), "value", "v") })
	pipelineRequests(t, d, entries/4, func(i int) []byte {
		return request("lock.acquire", "name", fmt.Sprint(i), "token", "t", "shared", true, "lease_ms", 3_600_000)
	})
	pipelineRequests(t, d, entries/4, func(i int) []byte { return request("kv.set", "key", "k", "value", "v", "bucket", fmt.Sprint("b", i)) })
	c := d.Redis()
	for i := range 100 {
		var fields strings.Builder
		for k := range entries / 100 {
			fmt.Fprintf(&fields, " f%d-%d v", i, k)
		}
		c.Do(strings.Fields("HSET hash" + fields.String())...)
	}
	c.Do("SET", "large", string(randomBytes(15<<20)))
	c.Do("SET", "zeros", string(make([]byte, 15<<20)))
	renamed := findKeyInGroupOf(t, d, c, "large")
	manyKeys := strings.Repeat(" k", 10_000)

	visitor := d.Dial("other")
	baseline := measureMedianCycle(t, d, visitor)
	for name, payload := range map[string][]byte{
		"gets":      bytes.Repeat(request("kv.get", "key", "k"), 100),
		"sessions":  request("server.sessions", "handle", "zz"),
		"locks":     request("server.locks", "limit", 1),
		"lock list": request("lock.list", "starts_with", "zz"),
		"status":    request("server.status"),
		"scan":      request("kv.scan", "starts_with", "zz"),
		"KEYS":      encodeCommands("KEYS *0*0*0*0*0*0*1*z"),
		"SCAN":      encodeCommands("SCAN 0 MATCH *z COUNT 10000"),
		"INFO":      encodeCommands("INFO"),
		"DBSIZE":    encodeCommands("DBSIZE"),
		"HKEYS":     encodeCommands("HKEYS hash"),
		"MGET":      encodeCommands("MGET" + manyKeys),
		"EXISTS":    encodeCommands("EXISTS" + manyKeys),
		"EXEC":      encodeCommands("MULTI", "EXISTS"+manyKeys, "EXEC"),
		"APPEND":    encodeCommands("APPEND large x", "APPEND zeros x"),
		"RENAME":    encodeCommands("RENAME large "+renamed, "RENAME "+renamed+" large"),
		"FLUSHDB":   encodeCommands("SELECT 5", "FLUSHDB", "SELECT 0"),
	} {
		socket, preamble := "resp", []byte(nil)
		if payload[0] != '*' {
			socket, preamble = "s", hello()
		} else if d.Cluster != nil {
			// An agent notices a disconnect only when it replies, and would carry its backlog into the next case.
			payload = append(payload, encodeCommands("ECHO "+strings.Repeat("x", 64<<10))...)
		}
		limit := max(maxSlowdown*baseline, minLatencyLimit)
		if name == "RENAME" && d.Differs("Large writes") {
			limit = maxWallTime
		}
		t.Run(name, func(t *testing.T) {
			requireAccepted(t, d, payload)
			defer startFlood(t, d, socket, 1, preamble, payload)()
			latency := measureMedianCycle(t, d, visitor)
			t.Logf("median latency %v, %.1f times the baseline", latency.Round(time.Microsecond), float64(latency)/float64(baseline))
			if latency > limit {
				t.Errorf("latency exceeds the limit; baseline is %v", baseline)
			}
		})
	}
}

// This KEYS needs many seconds. The daemon has one processor, which it must share meanwhile.
func TestFairness_OthersAreServedDuringKeys(t *testing.T) {
	check.Slow(t)
	d := harness.NewDaemon(t, "resp = 'unix:DIR/resp'\n")
	for _, node := range d.Nodes() {
		node.Env = append(node.Env, "GOMAXPROCS=1")
	}
	d.Start()
	d.AwaitLog("msg=ready")
	pipelineRequests(t, d, 50_000, func(i int) []byte { return request("kv.set", "key", fmt.Sprintf("%01000d", i), "value", "v") })
	visitor, cache := d.Dial("s"), d.Redis()

	scanner, err := net.Dial("unix", d.Path("resp"))
	harness.Must(t, err)
	defer scanner.Close()
	measureCPUTime := trackCPUTime(t, d)
	_, err = scanner.Write(encodeCommands("KEYS *" + strings.Repeat("0?", 250) + "z"))
	harness.Must(t, err)
	harness.Eventually(t, harness.Timeout, "KEYS is running", func() (bool, string) {
		used := measureCPUTime()
		return used > 100*time.Millisecond, fmt.Sprint("CPU time: ", used)
	})

	for i := range 10 {
		timeSessionCycle(visitor, i)
		if reply := cache.DoString("INCR", "counter"); reply != fmt.Sprint(":", i+1) {
			t.Fatalf("INCR = %s, want %d", reply, i+1)
		}
	}
	harness.Must(t, scanner.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
	if _, err := scanner.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("KEYS ended before the other clients were served: read error %v", err)
	}
}

// An agent would need minutes for these commands, because each fetches every bucket from the servers.
func TestShutdown_DoesNotWaitForExpensivePipeline(t *testing.T) {
	d := harness.StartDaemon(t, "resp = 'unix:DIR/resp'\n")
	pipelineRequests(t, d, 10_000, func(i int) []byte { return request("kv.set", "key", "k", "value", "v", "bucket", fmt.Sprint("b", i)) })
	const requestsMetric = `coatcheck_tenant_requests_total{tenant="default"}`
	before := d.Metric(requestsMetric)
	d.Redis().Send(strings.Repeat("INFO keyspace\r\n", 4_000))
	harness.Eventually(t, harness.Timeout, "the pipeline is running", func() (bool, string) {
		requests := d.Metric(requestsMetric)
		return requests > before, fmt.Sprint(requests)
	})
	start := time.Now()
	d.Stop()
	if elapsed := time.Since(start); elapsed > harness.HalfLease {
		t.Errorf("the shutdown took %v, during which locks could expire", elapsed)
	}
}

// The memory and journal cost of APPEND must not depend on the size of the value. If it did, these
// 9 KB of commands would allocate 3 GiB.
func TestAppend_InTransactionDoesNotCopyValues(t *testing.T) {
	d := harness.StartDaemon(t, "resp = 'unix:DIR/resp'\ndata = 'DIR/data'\n")
	c := d.Redis()
	c.Do("SET", "large", string(randomBytes(15<<20)))
	zeros := findKeyInGroupOf(t, d, c, "large")
	c.Do("SET", zeros, string(make([]byte, 15<<20)))
	store := d.Reporters()[0]
	store.AwaitMetric("coatcheck_values", 2)
	written := store.Metric("coatcheck_journal_written_bytes_total")
	measureGrowth := trackGrowth(d)
	c.Do("MULTI")
	for range 150 {
		c.Do("APPEND", "large", "x")
		c.Do("APPEND", zeros, "x")
	}
	if reply := c.DoString("EXEC"); !strings.HasSuffix(reply, fmt.Sprint(15<<20+150, "]")) {
		t.Fatalf("unexpected end of EXEC reply: %.99s", reply[max(0, len(reply)-99):])
	}
	if growth := store.Metric("coatcheck_journal_written_bytes_total") - written; growth > 100_000 {
		t.Errorf("journal grew by %v bytes", growth)
	}
	if growth := measureGrowth(); growth > 64<<20 {
		t.Errorf("RSS grew by %d MiB", growth>>20)
	}
}
