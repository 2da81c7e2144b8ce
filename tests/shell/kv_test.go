package shell

import (
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestValuesAreBinary(t *testing.T) {
	h := open(t)
	var all strings.Builder
	for b := range 256 {
		all.WriteByte(byte(b))
	}
	value := all.String() + "\n"
	h.check(h.runWith(value, "kv", "set", "bytes", "-"), 0, "true\n", "set")
	h.expect(0, value, "kv", "get", "bytes")
	h.check(h.runWith(value, "kv", "del-if-eq", "bytes", "-"), 0, "true\n", "del-if-eq")
	h.check(h.runWith("", "kv", "set", "empty", "-"), 0, "true\n", "set empty")
	h.expect(0, "", "kv", "get", "empty")
	h.expect(0, `{"found":true,"value":""}`+"\n", "kv", "get", "empty", "--json")
	h.check(h.runWith("\xff\x00", "kv", "set", "bytes", "-"), 0, "true\n", "set")
	h.expect(0, `{"found":true,"value_base64":"/wA="}`+"\n", "kv", "get", "bytes", "--json")
}

// TestOnlyTheTokenReleases: del-if-eq is for that. A plain del releases the lock of any client.
func TestOnlyTheTokenReleases(t *testing.T) {
	h := open(t)
	h.expect(0, "true\n", "kv", "set", "lock", "A", "--nx", "--ttl", "1s")
	eventually(t, "the lock of A has expired", func() (bool, string) {
		r := h.run("kv", "get", "lock")
		return r.code == 3, r.String()
	})
	h.expect(0, "true\n", "kv", "set", "lock", "B", "--nx", "--ttl", "30s")
	h.expect(3, "false\n", "kv", "del-if-eq", "lock", "A")
	h.expect(3, "false\n", "kv", "set", "lock", "C", "--nx")
	h.expect(0, "B", "kv", "get", "lock")
}

func TestConditionsOfSet(t *testing.T) {
	h := open(t)
	h.expect(3, `{"found":false}`+"\n", "kv", "ttl", "k", "--json")
	h.expect(3, "false\n", "kv", "set", "k", "v", "--xx")
	h.expect(0, "true\n", "kv", "set", "k", "1", "--nx", "--ttl", "1h")
	h.expect(3, "false\n", "kv", "set", "k", "2", "--nx")
	h.expect(3, "false\n", "kv", "set", "k", "2", "--ifeq", "")
	h.expiresIn("k", 3600)
	h.expect(0, "true\n", "kv", "set", "k", "2", "--ifeq", "1", "--keepttl")
	h.expiresIn("k", 3600)
	h.expect(0, "true\n", "kv", "set", "k", "3", "--xx")
	h.expect(0, "-1\n", "kv", "ttl", "k")
	h.expect(3, `{"set":false}`+"\n", "kv", "set", "k", "4", "--nx", "--json")
	h.expect(0, "3", "kv", "get", "k")
	h.expect(0, "1\n", "kv", "incr", "n", "--ttl", "1h")
	h.expect(0, `{"value":-4}`+"\n", "kv", "incr", "n", "--by", "-5", "--ttl", "9h", "--json")
	h.expiresIn("n", 3600)
	h.expect(0, "true\n", "kv", "set", "word", "three")
	if r := h.expect(77, "", "kv", "incr", "word"); r.err != "coatcheck: refused: the value is not a 64-bit integer\n" {
		t.Errorf("a word is no number: %s", r)
	}
}

// expiresIn fails the test unless a value has so many seconds left, or a few less on a slow
// machine.
func (h *shell) expiresIn(key string, seconds int) {
	h.t.Helper()
	r := h.run("kv", "ttl", key)
	left, err := strconv.Atoi(strings.TrimSpace(r.out))
	if r.code != 0 || err != nil || left > seconds || left < seconds-60 {
		h.t.Fatalf("ttl of %s: %s; want %d", key, r, seconds)
	}
}

func TestScanListsEveryKey(t *testing.T) {
	h := open(t)
	h.expect(0, "", "kv", "scan")
	h.expect(0, "[]\n", "kv", "scan", "--json")
	keys := h.bash(`for i in $(seq 40); do coatcheck kv set "page:$i" x; done > /dev/null
		coatcheck kv set $'other\nline' y > /dev/null; coatcheck kv scan page: | sort -u | wc -l`)
	h.check(keys, 0, "40\n", "scan with a prefix")
	h.expect(0, "other\nline\x00", "kv", "scan", "--null", "other")
	h.expect(0, `[{"key":"other\nline"}]`+"\n", "kv", "scan", "--json", "other")
	h.check(h.bash("coatcheck kv scan --null | xargs -0 coatcheck kv del"), 0, "41\n", "del of all that scan lists")
}

func TestFailuresAreToldApart(t *testing.T) {
	h := open(t, "limits.max_frame = '64KiB'")
	large := h.runWith(strings.Repeat("x", 65<<10), "kv", "set", "large", "-")
	h.check(large, 65, "", "a value above the frame limit")
	for _, wrong := range [][]string{
		{"kv", "get"},
		{"kv", "bogus"},
		{"kv", "set", "k", "v", "--nx", "--xx"},
		{"kv", "set", "k", "v", "--ttl", "0s"},
		{"kv", "set", "k", "v", "--ttl", "1h", "--keepttl"},
		{"kv", "scan", "--null", "--json"},
		{"lock", "bogus"},
		{"locks", "release", "nightly"},
		{"sessions", "release", handleOf(alice)},
		{"bogus"},
	} {
		r := h.expect(2, "", wrong...)
		if !strings.HasPrefix(r.err, "coatcheck: ") || strings.Count(r.err, "\n") != 1 {
			t.Errorf("%v: the error is not one sentence: %q", wrong, r.err)
		}
	}
	for _, command := range [][]string{{"ping"}, {"status"}, {"kv", "get", "k"}, {"kv", "scan"}, {"locks"}, {"sessions"}} {
		h.expect(69, "", append(command, "--socket", h.Dir+"/nobody")...)
	}
}

// A paused daemon has not received the request, so nothing was done.
func TestDaemonThatStandsStillIsUnreachable(t *testing.T) {
	h := open(t)
	h.Pause(t)
	h.expect(69, "", "kv", "incr", "n", "--timeout", "100ms")
	h.Resume()
	h.expect(0, "pong\n", "ping")
}

// Without an answer it is unknown whether the counter was incremented.
func TestNoAnswerIsNotANo(t *testing.T) {
	h := open(t)
	mute := filepath.Join(h.Dir, "mute")
	greet(t, mute)
	r := h.expect(74, "", "kv", "incr", "n", "--socket", mute)
	if want := "it may or may not have been done"; !strings.Contains(r.err, want) {
		t.Fatalf("the error is %q, want one that says: %s", r.err, want)
	}
}

// greet serves a socket that answers hello and closes the connection at the next request.
func greet(t *testing.T, socket string) {
	t.Helper()
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			b := make([]byte, 4<<10)
			if n, err := c.Read(b); err == nil && n > 0 {
				c.Write([]byte{0, 0, 0, 5, 0x94, 1, 1, 0xc0, 0x80}) // [response, ID 1, no error, {}]
				c.Read(b)
			}
			c.Close()
		}
	}()
}
