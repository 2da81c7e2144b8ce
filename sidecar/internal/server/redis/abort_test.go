package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// newDisconnectedConn returns a connection whose client has closed its sending side, which aborts
// commands at their first yield, as a shutdown does. The setup commands run before that.
func newDisconnectedConn(t *testing.T, setup ...string) *testConn {
	t.Helper()
	s, listener := newServer(t, newMemoryExecutor(), func(c *Config) { c.MaxArguments = 1 << 16 })
	client := dial(t, listener.Addr().String())
	nc, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	conn, err := newConn(s, nc)
	if err != nil {
		t.Fatal(err)
	}
	if errReply := s.admit(conn); errReply != "" {
		t.Fatal(errReply)
	}
	c := &testConn{conn: conn}
	for _, in := range setup {
		if got := c.feed(in); strings.HasPrefix(got, "-") {
			t.Fatalf("setup: %q", got)
		}
	}
	client.Close()
	waitFor(t, 10*time.Second, "the disconnect was not detected", c.PeerClosed)
	return c
}

// encodeWithPairs encodes a command followed by n distinct name-value pairs.
func encodeWithPairs(n int, args ...string) string {
	for i := range n {
		args = append(args, fmt.Sprint("k", i), "v")
	}
	return encode(args...)
}

func TestAbortedCommand_RepliesWithError(t *testing.T) {
	const (
		aborted      = "-" + string(errDisconnected) + "\r\n"
		abortedWrite = "-" + string(errDisconnected) + "; it may have been executed in part or in full\r\n"
	)
	fillHash := encodeWithPairs(1000, "HSET", "h")
	for name, test := range map[string]struct {
		setup    []string
		in, want string
	}{
		"MSET":    {nil, encodeWithPairs(1500, "MSET"), abortedWrite},
		"HGETALL": {[]string{fillHash}, encode("HGETALL", "h"), aborted},
		"HKEYS":   {[]string{fillHash}, encode("HKEYS", "h"), aborted},
		"HMGET":   {[]string{fillHash}, encodeWithPairs(500, "HMGET", "h"), aborted},
		"EXEC": {
			[]string{fillHash, encode("MULTI"), encode("SET", "k", "v"), encode("HVALS", "h")},
			encode("EXEC"), "*2\r\n" + abortedWrite + abortedWrite,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if got := newDisconnectedConn(t, test.setup...).feed(test.in); got != test.want {
				t.Errorf("reply = %.100q, want %q", got, test.want)
			}
		})
	}
}

func TestShortCommands_AreNeverAborted(t *testing.T) {
	c := newDisconnectedConn(t)
	for i := range 2 * elementsPerYield {
		if got, want := c.feed(encode("INCR", "n")), fmt.Sprintf(":%d\r\n", i+1); got != want {
			t.Fatalf("reply = %q, want %q", got, want)
		}
	}
}
