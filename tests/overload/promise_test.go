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
	"github.com/coatcheck/coatcheck/tests/harness"
)

// anything names the directory of a daemon that the test binary sends anything to, when it is run
// as a process of its own.
const anything = "COATCHECK_TEST_ANYTHING"

// methods are those of the client protocol that a tenant may call, with their parameters.
var methods = []string{
	"server.ping", "server.status", "server.locks limit", "server.sessions id limit", "server.end_request",
	"session.open id prefix token lease_ms wait_ms policy script", "session.open id token", "session.open id",
	"session.commit id prefix token fence data ttl_ms release", "session.commit id fence data ttl_ms",
	"session.release id token", "session.destroy id token", "session.exists id", "session.force_release id",
	"lock.acquire name bucket token lease_ms wait_ms bound shared script", "lock.renew name token lease_ms",
	"lock.release name token", "lock.info name token", "lock.list starts_with bucket limit", "lock.force_release name",
	"kv.get key", "kv.get key bucket", "kv.mget keys", "kv.set key value", "kv.set key bucket value ttl_ms nx get",
	"kv.set key value ifeq keepttl get", "kv.setnx key value ttl_ms", "kv.del key keys", "kv.del_if_eq key value",
	"kv.expire key ttl_ms", "kv.expire_if_eq key value ttl_ms", "kv.persist key", "kv.ttl key", "kv.incr_by key delta floor",
	"kv.append key value", "kv.getdel key", "kv.exists keys", "kv.strlen key", "kv.scan starts_with cursor count",
	"kv.flush bucket", "kv.wait key version timeout_ms",
}

// commands are those of the Redis protocol: K is a key, V a value, N a number, P a pattern, and K+
// are many keys.
var commands = []string{
	"GET K", "SET K V", "SET K V GET", "SET K V PX N", "SETEX K N V", "GETSET K V", "GETDEL K", "GETEX K PX N", "MGET K+",
	"MSET K V K V", "MSETNX K V K V", "INCR K", "INCRBY K N", "INCRBYFLOAT K N", "APPEND K V", "STRLEN K",
	"DELIFEQ K V", "DELEX K IFNE V", "DEL K+", "UNLINK K", "EXISTS K+", "TOUCH K+", "EXPIRE K N", "PEXPIRE K N NX", "PERSIST K",
	"TTL K", "TYPE K", "RENAME K K", "RENAMENX K K", "DBSIZE", "RANDOMKEY", "KEYS P", "SCAN N", "SCAN 0 MATCH P COUNT N",
	"SCAN 0 TYPE hash", "HSET K K V K V", "HMSET K K V", "HGET K K", "HMGET K K+", "HEXISTS K K", "HDEL K K", "HGETALL K", "HKEYS K",
	"HVALS K", "HLEN K", "HINCRBY K K N", "PING V", "ECHO V", "SELECT N", "HELLO 3", "RESET", "CLIENT SETNAME K", "CLIENT INFO",
	"INFO", "COMMAND", "CONFIG GET P", "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "WATCH K", "SCRIPT EXISTS K+", "EVAL V 1 K V", "NONSENSE V",
}

// source makes requests, valid ones and others.
type source struct {
	*rand.Rand
	noise []byte
}

// size returns a length: small as a rule, and up to most now and then.
func (s source) size(most int) int {
	for most > 64 && s.IntN(10) > 0 {
		most /= 16
	}
	return s.IntN(most + 1)
}

func (s source) value() []byte {
	n := s.size(15 << 20)
	if s.IntN(2) == 0 {
		return make([]byte, n) // it becomes much smaller in the store
	}
	from := s.IntN(len(s.noise) - n)
	return s.noise[from : from+n]
}

func (s source) key() string {
	switch n := s.IntN(50); {
	case n == 0:
		return strings.Repeat("k", s.size(70_000))
	case n < 15:
		return largeKey
	}
	return fmt.Sprint("k", s.IntN(100))
}

// largeKey is the key of a value of 15 MiB, which takes little in the store.
const largeKey = "large"

// fillDefault gives the default tenant the large value, and many sessions and values.
func fillDefault(t *testing.T, d *harness.Daemon) {
	large := make([]byte, 15<<20)
	fill(t, d, 60_000, func(i int) []byte {
		switch {
		case i == 0:
			return request("kv.set", "key", largeKey, "value", large)
		case i == 1:
			return request("session.commit", "id", largeKey, "fence", 0, "data", large, "ttl_ms", 600_000)
		case i%2 == 0:
			return request("kv.set", "key", fmt.Sprint("key", i), "value", "x")
		}
		return request("session.commit", "id", fmt.Sprint("id", i), "fence", 0, "data", "x", "ttl_ms", 600_000)
	})
}

func (s source) keys() []string {
	keys := make([]string, s.size(17_000))
	for i := range keys {
		keys[i] = fmt.Sprint("k", s.IntN(100))
	}
	return keys
}

func (s source) number() int { return s.size(1 << 40) }

// parameter returns a value for a parameter, of a wrong type now and then.
func (s source) parameter(name string) any {
	if s.IntN(100) == 0 {
		name = []string{"value", "limit", "nx", "keys"}[s.IntN(4)]
	}
	switch name {
	case "keys":
		return s.keys()
	case "data", "value", "ifeq":
		return s.value()
	case "wait_ms", "timeout_ms":
		return s.IntN(2000)
	case "bound", "shared", "release", "nx", "get", "keepttl":
		return s.IntN(2) == 0
	case "policy":
		return []string{"fail", "unlocked", "readonly", "other"}[s.IntN(4)]
	case "limit", "count", "cursor", "delta", "floor", "version", "fence", "lease_ms", "ttl_ms":
		return s.number()
	}
	return s.key()
}

// request returns a message of the client protocol.
func (s source) request() []byte {
	name, list, _ := strings.Cut(methods[s.IntN(len(methods))], " ")
	var params client.Params
	for _, p := range strings.Fields(list) {
		if s.IntN(20) > 0 {
			params = append(params, client.Param{Key: p, Value: s.parameter(p)})
		}
	}
	return s.spoil(client.AppendRequest(nil, s.Uint32(), name, params))
}

// command returns a command of the Redis protocol.
func (s source) command() []byte {
	var args []string
	for _, word := range strings.Fields(commands[s.IntN(len(commands))]) {
		switch word {
		case "K":
			args = append(args, s.key())
		case "K+":
			args = append(append(args, s.key()), s.keys()...)
		case "V":
			args = append(args, string(s.value()))
		case "N":
			args = append(args, fmt.Sprint(s.number()))
		case "P":
			args = append(args, []string{"*", "k*", "*1*", "k[0-5]?", strings.Repeat("*k", s.size(500))}[s.IntN(5)])
		default:
			args = append(args, word)
		}
	}
	return s.spoil([]byte(harness.Command(args...)))
}

// spoil returns a request as it is, or now and then with a fault.
func (s source) spoil(b []byte) []byte {
	switch s.IntN(200) {
	case 0:
		return b[:s.IntN(len(b))]
	case 1:
		b[s.IntN(min(len(b), 40))] ^= byte(1 << s.IntN(8))
	}
	return b
}

// costly returns requests that are known to take more than their size.
func costly() (messages, commands [][]byte) {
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

// sendAnything has many connections of one tenant send anything, by both protocols, until standard
// input ends. Some do not read. Most send the same at the same time: what is costly, and anything
// else, in turns.
func sendAnything(dir string) int {
	const clients, together = 200, 400 * time.Millisecond
	noise, began := noise(16<<20), time.Now()
	from := func(seed int) source { return source{rand.New(rand.NewPCG(uint64(seed), 8)), noise} }
	messages, commands := costly()
	for i := range clients {
		s := from(i)
		socket, next, known, first := "s", source.request, messages, hello()
		if i%2 == 0 {
			socket, next, known, first = "resp", source.command, commands, nil
		}
		go func() {
			for {
				request := func() []byte { return next(s) }
				if s.IntN(8) > 0 {
					wave := int(time.Since(began)/together) + 1
					<-time.After(time.Until(began.Add(time.Duration(wave) * together)))
					same := known[wave/2%len(known)]
					if wave%2 == 0 {
						same = next(from(wave))
					}
					request = func() []byte { return same }
				}
				s.visit(filepath.Join(dir, socket), first, request)
			}
		}()
	}
	go refill(filepath.Join(dir, "resp"))
	io.Copy(io.Discard, os.Stdin)
	return 0
}

// refill sets the large value again when it has gone.
func refill(path string) {
	for range time.Tick(100 * time.Millisecond) {
		if nc, err := net.Dial("unix", path); err == nil {
			io.WriteString(nc, harness.Command("SETNX", largeKey, string(make([]byte, 15<<20))))
			nc.Read(make([]byte, 10))
			nc.Close()
		}
	}
}

// visit sends some requests over one connection.
func (s source) visit(path string, first []byte, next func() []byte) {
	nc, err := net.Dial("unix", path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(5 * time.Second))
	read := make(chan struct{})
	if s.IntN(4) > 0 {
		go func() {
			defer close(read)
			io.Copy(io.Discard, nc)
		}()
	} else {
		close(read)
	}
	nc.Write(first)
	for range 1 + s.size(500) {
		if _, err := nc.Write(next()); err != nil {
			break
		}
	}
	if s.IntN(2) == 0 {
		nc.(*net.UnixConn).CloseWrite()
		<-read
	}
}

// howLong names how long each part of TestPromise8NobodyWaitsForAStranger lasts, as
// time.ParseDuration reads it.
const howLong = "COATCHECK_TEST_OVERLOAD"

// TestPromise8NobodyWaitsForAStranger: two hundred clients of one tenant send valid and half-valid
// requests by both protocols. The daemon's memory stays below what docs/guides/operations.md says, also
// when there is no other tenant with which they take turns, and the session cycle of another tenant
// below ten times its quiet median.
func TestPromise8NobodyWaitsForAStranger(t *testing.T) {
	lasts := 6 * time.Second
	if given := os.Getenv(howLong); given != "" {
		var err error
		if lasts, err = time.ParseDuration(given); err != nil {
			t.Fatal(err)
		}
	}
	t.Run("one tenant", func(t *testing.T) {
		d := startSmall(t, "")
		attacked(t, d, func() { <-time.After(lasts) })
	})
	t.Run("two tenants", func(t *testing.T) {
		d := startSmall(t, "[tenants.default]\nmemory_limit = '48MiB'\n[tenants.b]\nsocket = 'DIR/b'\nmemory_limit = '16MiB'\n")
		neighbour := d.Dial("b")
		quiet := cycles(neighbour, time.Second)
		var beside []time.Duration
		attacked(t, d, func() { beside = cycles(neighbour, lasts) })
		at := func(took []time.Duration, percent int) time.Duration { return took[len(took)*percent/100] }
		t.Logf("a session cycle took %v, 99 of 100 below %v; alone %v and %v",
			at(beside, 50), at(beside, 99), at(quiet, 50), at(quiet, 99))
		if at(beside, 50) > 10*at(quiet, 50) {
			t.Errorf("a session cycle takes %v beside the other tenant, and %v alone", at(beside, 50), at(quiet, 50))
		}
	})
}

// attacked fills the default tenant and has many clients of it send anything while meanwhile runs.
func attacked(t *testing.T, d *harness.Daemon, meanwhile func()) {
	t.Helper()
	fillDefault(t, d)
	_, _, end := asProcess(t, anything+"="+d.Dir, "nice") // the daemon is what is measured
	defer end()
	meanwhile()
	requests := d.Metric(`coatcheck_tenant_requests_total{tenant="default"}`)
	if t.Logf("%.0f requests", requests); requests < 200 {
		t.Errorf("%v requests are no attack", requests)
	}
	if strings.Contains(d.Log(), "panic") {
		t.Error("something panicked")
	}
}

// cycles opens and commits sessions for a while and returns how long each cycle took, in order.
func cycles(c *harness.Client, d time.Duration) (took []time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		took = append(took, timeSessionCycle(c, len(took)))
	}
	slices.Sort(took)
	return took
}

// timeSessionCycle opens and commits one of 100 sessions, and returns the elapsed time.
func timeSessionCycle(c *harness.Client, iteration int) time.Duration {
	id := fmt.Sprint("visitor", iteration%100)
	data := make([]byte, 4<<10)
	start := time.Now()
	o := c.Ask("session.open", "id", id, "token", "t", "wait_ms", 1000)
	c.Ask("session.commit", "id", id, "token", "t", "release", true,
		"fence", o.(map[string]any)["fence"], "data", data, "ttl_ms", 60_000)
	return time.Since(start)
}
