package cli

import (
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestKV_BinarySafe(t *testing.T) {
	sh := newShell(t)
	var all strings.Builder
	for b := range 256 {
		all.WriteByte(byte(b))
	}
	value := all.String() + "\n"
	sh.check(sh.runWithInput(value, "kv", "set", "bytes", "-"), 0, "true\n", "set")
	sh.expect(0, value, "kv", "get", "bytes")
	sh.check(sh.runWithInput(value, "kv", "del-if-eq", "bytes", "-"), 0, "true\n", "del-if-eq")
	sh.check(sh.runWithInput("", "kv", "set", "empty", "-"), 0, "true\n", "set empty")
	sh.expect(0, "", "kv", "get", "empty")
	sh.expect(0, `{"found":true,"value":""}`+"\n", "kv", "get", "empty", "--json")
	sh.check(sh.runWithInput("\xff\x00", "kv", "set", "bytes", "-"), 0, "true\n", "set")
	sh.expect(0, `{"found":true,"value_base64":"/wA="}`+"\n", "kv", "get", "bytes", "--json")
}

func TestKV_DelIfEqRequiresMatchingValue(t *testing.T) {
	sh := newShell(t)
	sh.expect(0, "true\n", "kv", "set", "lock", "A", "--nx", "--ttl", "1s")
	eventually(t, "the lock of A has expired", func() (bool, string) {
		r := sh.run("kv", "get", "lock")
		return r.code == 3, r.String()
	})
	sh.expect(0, "true\n", "kv", "set", "lock", "B", "--nx", "--ttl", "30s")
	sh.expect(3, "false\n", "kv", "del-if-eq", "lock", "A")
	sh.expect(3, "false\n", "kv", "set", "lock", "C", "--nx")
	sh.expect(0, "B", "kv", "get", "lock")
}

func TestKV_SetAndIncrOptions(t *testing.T) {
	sh := newShell(t)
	sh.expect(3, `{"found":false}`+"\n", "kv", "ttl", "k", "--json")
	sh.expect(3, "false\n", "kv", "set", "k", "v", "--xx")
	sh.expect(0, "true\n", "kv", "set", "k", "1", "--nx", "--ttl", "1h")
	sh.expect(3, "false\n", "kv", "set", "k", "2", "--nx")
	sh.expect(3, "false\n", "kv", "set", "k", "2", "--ifeq", "")
	sh.assertTTL("k", 3600)
	sh.expect(0, "true\n", "kv", "set", "k", "2", "--ifeq", "1", "--keepttl")
	sh.assertTTL("k", 3600)
	sh.expect(0, "true\n", "kv", "set", "k", "3", "--xx")
	sh.expect(0, "-1\n", "kv", "ttl", "k")
	sh.expect(3, `{"set":false}`+"\n", "kv", "set", "k", "4", "--nx", "--json")
	sh.expect(0, "3", "kv", "get", "k")
	sh.expect(0, "1\n", "kv", "incr", "n", "--ttl", "1h")
	sh.expect(0, `{"value":-4}`+"\n", "kv", "incr", "n", "--by", "-5", "--ttl", "9h", "--json")
	sh.assertTTL("n", 3600)
	sh.expect(0, "true\n", "kv", "set", "word", "three")
	if r := sh.expect(77, "", "kv", "incr", "word"); r.err != "coatcheck: refused: the value is not a 64-bit integer\n" {
		t.Errorf("incrementing a non-integer: %s", r)
	}
}

// assertTTL checks a key's TTL, with a minute of slack for slow machines.
func (sh *shell) assertTTL(key string, seconds int) {
	sh.t.Helper()
	r := sh.run("kv", "ttl", key)
	ttl, err := strconv.Atoi(strings.TrimSpace(r.out))
	if r.code != 0 || err != nil || ttl > seconds || ttl < seconds-60 {
		sh.t.Fatalf("ttl of %s: %s; want %d", key, r, seconds)
	}
}

func TestKV_Scan(t *testing.T) {
	sh := newShell(t)
	sh.expect(0, "", "kv", "scan")
	sh.expect(0, "[]\n", "kv", "scan", "--json")
	keys := sh.bash(`for i in $(seq 40); do coatcheck kv set "page:$i" x; done > /dev/null
		coatcheck kv set $'other\nline' y > /dev/null; coatcheck kv scan page: | sort -u | wc -l`)
	sh.check(keys, 0, "40\n", "scan with a prefix")
	sh.expect(0, "other\nline\x00", "kv", "scan", "--null", "other")
	sh.expect(0, `[{"key":"other\nline"}]`+"\n", "kv", "scan", "--json", "other")
	sh.check(sh.bash("coatcheck kv scan --null | xargs -0 coatcheck kv del"), 0, "41\n", "delete all scanned keys")
}

func TestExitCode_DistinguishesErrors(t *testing.T) {
	sh := newShell(t, "limits.max_frame = '64KiB'")
	large := sh.runWithInput(strings.Repeat("x", 65<<10), "kv", "set", "large", "-")
	sh.check(large, 65, "", "a value above the frame limit")
	for _, args := range [][]string{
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
		r := sh.expect(2, "", args...)
		message, usage, _ := strings.Cut(r.err, "\n")
		if !strings.HasPrefix(message, "coatcheck: ") || !strings.HasPrefix(usage, "Usage: coatcheck ") {
			t.Errorf("%v: want a one-line error and the usage, got %q", args, r.err)
		}
	}
	for _, command := range [][]string{{"ping"}, {"status"}, {"kv", "get", "k"}, {"kv", "scan"}, {"locks"}, {"sessions"}} {
		sh.expect(69, "", append(command, "--socket", sh.Dir+"/nobody")...)
	}
}

// The handshake times out before the request is sent, so the outcome is known.
func TestExitCode_PausedDaemon(t *testing.T) {
	sh := newShell(t)
	sh.Pause(t)
	sh.expect(69, "", "kv", "incr", "n", "--timeout", "100ms")
	sh.Resume()
	sh.expect(0, "pong\n", "ping")
}

func TestExitCode_UnknownOutcome(t *testing.T) {
	sh := newShell(t)
	socket := filepath.Join(sh.Dir, "mute")
	serveHandshakeOnly(t, socket)
	r := sh.expect(74, "", "kv", "incr", "n", "--socket", socket)
	if want := "may or may not have been executed"; !strings.Contains(r.err, want) {
		t.Fatalf("stderr = %q, want it to contain %q", r.err, want)
	}
}

// serveHandshakeOnly completes the handshake, then disconnects on the first request.
func serveHandshakeOnly(t *testing.T, socket string) {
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
