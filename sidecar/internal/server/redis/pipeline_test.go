package redis

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/redcon"

	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// remoteClient is connected to its own server, whose keys are on other nodes.
type remoteClient struct {
	net.Conn
	t        *testing.T
	remote   *commandtest.Remote
	buffered []byte
}

func dialRemote(t *testing.T, batching bool) *remoteClient {
	remote := &commandtest.Remote{Leader: newMemoryExecutor()}
	s, listener := newServer(t, remote, func(cfg *Config) {
		cfg.Batching = batching
		cfg.MaxArguments = 1000
	})
	go s.Serve()
	t.Cleanup(s.Close)
	nc, err := net.Dial("unix", listener.Addr().String())
	check.Must(t, err)
	t.Cleanup(func() { nc.Close() })
	check.Must(t, nc.SetDeadline(time.Now().Add(check.Timeout)))
	return &remoteClient{Conn: nc, t: t, remote: remote}
}

// exchange pipelines commands and returns their raw replies. Those in lowercase are sent inline.
func (c *remoteClient) exchange(commands ...string) (replies []string) {
	var request []byte
	for _, line := range commands {
		if line[0] >= 'a' {
			request = append(request, line+"\r\n"...)
			continue
		}
		args := strings.Fields(line)
		request = redcon.AppendArray(request, len(args))
		for _, arg := range args {
			request = redcon.AppendBulkString(request, arg)
		}
	}
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(request)
		sent <- err
	}()
	for len(replies) < len(commands) {
		if n, _ := redcon.ReadNextRESP(c.buffered); n > 0 {
			replies = append(replies, string(c.buffered[:n]))
			c.buffered = c.buffered[n:]
			continue
		}
		buf := make([]byte, 16<<10)
		n, err := io.ReadAtLeast(c, buf, 1)
		check.Must(c.t, err)
		c.buffered = append(c.buffered, buf[:n]...)
	}
	check.Must(c.t, <-sent)
	return replies
}

func TestBatching_RoundTrips(t *testing.T) {
	c := dialRemote(t, true)
	forEachKey := func(templates ...string) (lines []string) {
		for i := range 100 {
			for _, template := range templates {
				lines = append(lines, fmt.Sprintf(template, i))
			}
		}
		return lines
	}
	withAllKeys := func(name, template string) []string {
		return []string{name + " " + strings.Join(forEachKey(template), " ")}
	}
	for _, test := range []struct {
		commands []string
		want     int64
	}{
		{forEachKey("SETEX k%d 60 " + strings.Repeat("v", 200)), 1},
		{forEachKey("GET k%d", "EXISTS k%d"), 1},
		{forEachKey("DEL k%d", "INCR k%d"), 1},
		{forEachKey("HSET h%d f v", "HGETALL h%d"), 2},
		{withAllKeys("MSET", "k%d v"), 1},
		{withAllKeys("MGET", "k%d"), 1},
		{withAllKeys("EXISTS", "k%d"), 1},
		{withAllKeys("DEL", "k%d"), 1},
	} {
		c.remote.RoundTrips.Store(0)
		replies := c.exchange(test.commands...)
		if got := c.remote.RoundTrips.Load(); got != test.want || replies[0][0] == '-' {
			t.Errorf("%.20s: %q after %d round trips, want %d", test.commands[0], replies[0], got, test.want)
		}
	}
}

func randomCommand(random *rand.Rand) string {
	pick := func(options ...string) string { return options[random.IntN(len(options))] }
	line := pick("GET @", "GET @", "get @", "GET lost", "SET @ 1", "set @ 'te xt'", "SET @ 2 NX", "SET @ 3 XX EX 9",
		"SET @ 1 invalid", "SETEX @ 5 4", "DEL @", "EXISTS @", "MGET @", "INCR @", "APPEND @ 7", "STRLEN @", "TTL @",
		"EXPIRE @ 20", "EXPIRE @ 0", "PERSIST @", "TYPE @", "GETEX @", "GETEX @ EX 0", "HSET @ f 1", "hset @ g x",
		"HMGET @ f g", "HDEL @ f", "HINCRBY @ g 2", "HLEN @")
	if random.IntN(15) == 0 {
		line = pick("SET a "+strings.Repeat("x", 30<<10<<random.IntN(4)), "GETDEL @", "GETSET @ 5", "SET @ 6 GET",
			"INCRBYFLOAT @ 0.5", "DELIFEQ @ 1", "MGET a b c", "MSET a 1 b 2", "DEL a b", "SELECT 0", "SELECT 1",
			"FLUSHDB", "MULTI", "DISCARD", "DISCARD", "EXEC", "EXEC", "PING", "GET", "UNKNOWN")
	}
	return strings.Replace(line, "@", pick("a", "a", "b", "c", "d", "e", "down"), 1)
}

func TestBatching_MatchesSequentialExecution(t *testing.T) {
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		sequential := dialRemote(t, false)
		var commands, want []string
		for i := range 400 {
			commands = append(commands, randomCommand(random))
			want = append(want, sequential.exchange(commands[i])...)
		}
		for i, got := range dialRemote(t, true).exchange(commands...) {
			if got != want[i] {
				t.Fatalf("seed %d, command %d (%.40s): got %.80q, want %.80q", seed, i, commands[i], got, want[i])
			}
		}
	}
}
