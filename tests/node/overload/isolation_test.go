package overload

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// fuzzEnv makes the test binary fuzz the daemon in the named directory.
const fuzzEnv = "COATCHECK_TEST_ANYTHING"

// methods lists the native protocol methods available to a tenant, with their parameters.
var methods = []string{
	"server.ping", "server.status", "server.locks limit", "server.sessions id limit", "server.end_request",
	"session.open id prefix token lease_ms wait_ms policy script", "session.open id token", "session.open id",
	"session.commit id prefix token fencing_token data ttl_ms release", "session.commit id fencing_token data ttl_ms",
	"session.release id token", "session.destroy id token", "session.exists id", "session.force_release id",
	"lock.acquire name bucket token lease_ms wait_ms bound shared script", "lock.renew name token lease_ms",
	"lock.release name token", "lock.info name token", "lock.list starts_with bucket limit", "lock.force_release name",
	"kv.get key", "kv.get key bucket", "kv.mget keys", "kv.set key value", "kv.set key bucket value ttl_ms nx get",
	"kv.set key value ifeq keepttl get", "kv.setnx key value ttl_ms", "kv.del key keys", "kv.del_if_eq key value",
	"kv.expire key ttl_ms", "kv.expire_if_eq key value ttl_ms", "kv.persist key", "kv.ttl key", "kv.incr_by key delta floor",
	"kv.append key value", "kv.getdel key", "kv.exists keys", "kv.strlen key", "kv.scan starts_with cursor count",
	"kv.flush bucket", "kv.wait key version timeout_ms",
}

// commands lists RESP command templates: K is a key, K+ many keys, V a value, N a number and P a
// pattern.
var commands = []string{
	"GET K", "SET K V", "SET K V GET", "SET K V PX N", "SETEX K N V", "GETSET K V", "GETDEL K", "GETEX K PX N", "MGET K+",
	"MSET K V K V", "MSETNX K V K V", "INCR K", "INCRBY K N", "INCRBYFLOAT K N", "APPEND K V", "STRLEN K",
	"DELIFEQ K V", "DELEX K IFNE V", "DEL K+", "UNLINK K", "EXISTS K+", "TOUCH K+", "EXPIRE K N", "PEXPIRE K N NX", "PERSIST K",
	"TTL K", "TYPE K", "RENAME K K", "RENAMENX K K", "DBSIZE", "RANDOMKEY", "KEYS P", "SCAN N", "SCAN 0 MATCH P COUNT N",
	"SCAN 0 TYPE hash", "HSET K K V K V", "HMSET K K V", "HGET K K", "HMGET K K+", "HEXISTS K K", "HDEL K K", "HGETALL K", "HKEYS K",
	"HVALS K", "HLEN K", "HINCRBY K K N", "PING V", "ECHO V", "SELECT N", "HELLO 3", "RESET", "CLIENT SETNAME K", "CLIENT INFO",
	"INFO", "COMMAND", "CONFIG GET P", "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "WATCH K", "SCRIPT EXISTS K+", "EVAL V 1 K V", "NONSENSE V",
}

// fuzzer generates valid and malformed requests.
type fuzzer struct {
	*rand.Rand
	noise []byte
}

// size returns a random length up to limit, biased toward small values.
func (f fuzzer) size(limit int) int {
	for limit > 64 && f.IntN(10) > 0 {
		limit /= 16
	}
	return f.IntN(limit + 1)
}

func (f fuzzer) value() []byte {
	n := f.size(15 << 20)
	if f.IntN(2) == 0 {
		return make([]byte, n) // highly compressible
	}
	from := f.IntN(len(f.noise) - n)
	return f.noise[from : from+n]
}

func (f fuzzer) key() string {
	switch n := f.IntN(50); {
	case n == 0:
		return strings.Repeat("k", f.size(70_000))
	case n < 15:
		return largeKey
	}
	return fmt.Sprint("k", f.IntN(100))
}

// largeKey holds a highly compressible value of 15 MiB.
const largeKey = "large"

// seedDefaultTenant stores largeKey and many small sessions and values.
func seedDefaultTenant(t *testing.T, d *harness.Daemon) {
	large := make([]byte, 15<<20)
	pipelineRequests(t, d, 60_000, func(i int) []byte {
		switch {
		case i == 0:
			return request("kv.set", "key", largeKey, "value", large)
		case i == 1:
			return request("session.commit", "id", largeKey, "fencing_token", 0, "data", large, "ttl_ms", 600_000)
		case i%2 == 0:
			return request("kv.set", "key", fmt.Sprint("key", i), "value", "x")
		}
		return request("session.commit", "id", fmt.Sprint("id", i), "fencing_token", 0, "data", "x", "ttl_ms", 600_000)
	})
}

func (f fuzzer) keys() []string {
	keys := make([]string, f.size(17_000))
	for i := range keys {
		keys[i] = fmt.Sprint("k", f.IntN(100))
	}
	return keys
}

func (f fuzzer) number() int { return f.size(1 << 40) }

// parameter returns a random value for a parameter, occasionally of the wrong type.
func (f fuzzer) parameter(name string) any {
	if f.IntN(100) == 0 {
		name = []string{"value", "limit", "nx", "keys"}[f.IntN(4)]
	}
	switch name {
	case "keys":
		return f.keys()
	case "data", "value", "ifeq":
		return f.value()
	case "wait_ms", "timeout_ms":
		return f.IntN(2000)
	case "bound", "shared", "release", "nx", "get", "keepttl":
		return f.IntN(2) == 0
	case "policy":
		return []string{"fail", "unlocked", "readonly", "other"}[f.IntN(4)]
	case "limit", "count", "cursor", "delta", "floor", "version", "fencing_token", "lease_ms", "ttl_ms":
		return f.number()
	}
	return f.key()
}

// request returns a random native protocol request.
func (f fuzzer) request() []byte {
	name, list, _ := strings.Cut(methods[f.IntN(len(methods))], " ")
	var params client.Params
	for _, p := range strings.Fields(list) {
		if f.IntN(20) > 0 {
			params = append(params, client.Param{Key: p, Value: f.parameter(p)})
		}
	}
	return f.maybeCorrupt(client.AppendRequest(nil, f.Uint32(), name, params))
}

// command returns a random RESP command.
func (f fuzzer) command() []byte {
	var args []string
	for _, word := range strings.Fields(commands[f.IntN(len(commands))]) {
		switch word {
		case "K":
			args = append(args, f.key())
		case "K+":
			args = append(append(args, f.key()), f.keys()...)
		case "V":
			args = append(args, string(f.value()))
		case "N":
			args = append(args, fmt.Sprint(f.number()))
		case "P":
			args = append(args, []string{"*", "k*", "*1*", "k[0-5]?", strings.Repeat("*k", f.size(500))}[f.IntN(5)])
		default:
			args = append(args, word)
		}
	}
	return f.maybeCorrupt([]byte(harness.Command(args...)))
}

// maybeCorrupt occasionally truncates a request or flips one of its bits.
func (f fuzzer) maybeCorrupt(b []byte) []byte {
	switch f.IntN(200) {
	case 0:
		return b[:f.IntN(len(b))]
	case 1:
		b[f.IntN(min(len(b), 40))] ^= byte(1 << f.IntN(8))
	}
	return b
}

// expensiveRequests returns requests whose cost is out of proportion to their size.
func expensiveRequests() (messages, commands [][]byte) {
	message := func(method string, params ...any) { messages = append(messages, request(method, params...)) }
	command := func(args ...string) { commands = append(commands, []byte(harness.Command(args...))) }
	many := make([]string, 16_000)
	for i := range many {
		many[i] = "k"
	}
	message("kv.get", "key", largeKey)
	command("MGET", largeKey, largeKey, largeKey, largeKey)
	message("session.open", "id", largeKey)
	command(append([]string{"MGET"}, many...)...)
	message("kv.exists", "keys", many)
	command("KEYS", "*k*e*y*1*2*x")
	message("server.sessions", "handle", "zz")
	commands = append(commands, []byte(harness.Command("MULTI")+
		strings.Repeat(harness.Command("APPEND", largeKey, "x"), 300)+harness.Command("EXEC")))
	return messages, commands
}

// runFuzzClients fuzzes one tenant over both protocols until stdin is closed. Some clients never
// read. Most send identical requests in synchronized waves, which alternate between expensive and
// random ones.
func runFuzzClients(dir string) int {
	const clients, waveInterval = 200, 400 * time.Millisecond
	noise := randomBytes(16 << 20)
	start := time.Now()
	newFuzzer := func(seed int) fuzzer { return fuzzer{rand.New(rand.NewPCG(uint64(seed), 8)), noise} }
	messages, commands := expensiveRequests()
	for i := range clients {
		f := newFuzzer(i)
		socket, next, expensive, preamble := "s", fuzzer.request, messages, hello()
		if i%2 == 0 {
			socket, next, expensive, preamble = "resp", fuzzer.command, commands, nil
		}
		go func() {
			for {
				request := func() []byte { return next(f) }
				if f.IntN(8) > 0 {
					wave := int(time.Since(start)/waveInterval) + 1
					<-time.After(time.Until(start.Add(time.Duration(wave) * waveInterval)))
					payload := expensive[wave/2%len(expensive)]
					if wave%2 == 0 {
						payload = next(newFuzzer(wave))
					}
					request = func() []byte { return payload }
				}
				f.runConnection(filepath.Join(dir, socket), preamble, request)
			}
		}()
	}
	go restoreLargeValue(filepath.Join(dir, "resp"))
	io.Copy(io.Discard, os.Stdin)
	return 0
}

// restoreLargeValue recreates largeKey whenever it has been deleted or evicted.
func restoreLargeValue(path string) {
	for range time.Tick(100 * time.Millisecond) {
		if nc, err := net.Dial("unix", path); err == nil {
			io.WriteString(nc, harness.Command("SETNX", largeKey, string(make([]byte, 15<<20))))
			nc.Read(make([]byte, 10))
			nc.Close()
		}
	}
}

// runConnection sends a random number of requests over a new connection.
func (f fuzzer) runConnection(path string, preamble []byte, next func() []byte) {
	nc, err := net.Dial("unix", path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(5 * time.Second))
	read := make(chan struct{})
	if f.IntN(4) > 0 {
		go func() {
			defer close(read)
			io.Copy(io.Discard, nc)
		}()
	} else {
		close(read)
	}
	nc.Write(preamble)
	for range 1 + f.size(500) {
		if _, err := nc.Write(next()); err != nil {
			break
		}
	}
	if f.IntN(2) == 0 {
		nc.(*net.UnixConn).CloseWrite()
		<-read
	}
}

// durationEnv overrides the duration of each subtest of TestGuarantee8_Isolation, such as "1m".
const durationEnv = "COATCHECK_TEST_OVERLOAD"

// 200 clients of one tenant send valid and malformed requests over both protocols. Memory must stay
// within the bound in docs/guides/capacity.md, with or without a second tenant, and that tenant's
// sessions must be served without errors or stalls.
func TestGuarantee8_Isolation(t *testing.T) {
	duration := 6 * time.Second
	if value := os.Getenv(durationEnv); value != "" {
		var err error
		if duration, err = time.ParseDuration(value); err != nil {
			t.Fatal(err)
		}
	}
	t.Run("one tenant", func(t *testing.T) {
		d := startLowMemoryDaemon(t, "")
		runUnderAttack(t, d, func() { <-time.After(duration) })
	})
	t.Run("two tenants", func(t *testing.T) {
		d := startLowMemoryDaemon(t, "[tenants.default]\nmemory_limit = '48MiB'\n[tenants.b]\nsocket = 'DIR/b'\nmemory_limit = '16MiB'\n")
		neighbor := d.Dial("b")
		baseline := measureCycles(neighbor, time.Second)
		var contended []time.Duration
		runUnderAttack(t, d, func() { contended = measureCycles(neighbor, duration) })
		percentile := func(latencies []time.Duration, percent int) time.Duration {
			return latencies[len(latencies)*percent/100]
		}
		t.Logf("session cycle under attack: p50 %v, p99 %v; baseline: p50 %v, p99 %v",
			percentile(contended, 50), percentile(contended, 99), percentile(baseline, 50), percentile(baseline, 99))
		if median := percentile(contended, 50); median > maxWallTime {
			t.Errorf("median latency under attack is %v, want at most %v", median, maxWallTime)
		}
	})
}

// runUnderAttack seeds the default tenant and fuzzes it while measure runs.
func runUnderAttack(t *testing.T, d *harness.Daemon, measure func()) {
	t.Helper()
	seedDefaultTenant(t, d)
	_, _, stop := startHelperProcess(t, fuzzEnv+"="+d.Dir, "nice") // the fuzzer must not starve the daemon of CPU
	defer stop()
	measure()
	requests := d.Metric(`coatcheck_tenant_requests_total{tenant="default"}`)
	t.Logf("%.0f requests", requests)
	if requests < 200 {
		t.Errorf("the fuzzer sent only %v requests", requests)
	}
	if strings.Contains(d.Log(), "panic") {
		t.Error("the daemon logged a panic")
	}
}

// measureCycles opens and commits sessions for d and returns the sorted latencies.
func measureCycles(c *harness.Client, d time.Duration) (latencies []time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		latencies = append(latencies, timeSessionCycle(c, len(latencies)))
	}
	slices.Sort(latencies)
	return latencies
}

// timeSessionCycle opens and commits one of 100 sessions, and returns the elapsed time.
func timeSessionCycle(c *harness.Client, iteration int) time.Duration {
	id := fmt.Sprint("visitor", iteration%100)
	data := make([]byte, 4<<10)
	start := time.Now()
	o := c.MustCall("session.open", "id", id, "token", "t", "wait_ms", 1000)
	c.MustCall("session.commit", "id", id, "token", "t", "release", true,
		"fencing_token", o.(map[string]any)["fencing_token"], "data", data, "ttl_ms", 60_000)
	return time.Since(start)
}
