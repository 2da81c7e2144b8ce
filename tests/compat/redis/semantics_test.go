package redis

import (
	"slices"
	"strings"
	"testing"
)

// expect sends commands, one per line, and compares each reply with the text after "→".
func (c *client) expect(script string) {
	c.T.Helper()
	for line := range strings.Lines(script) {
		command, want, found := strings.Cut(strings.TrimSpace(line), " → ")
		if !found {
			continue
		}
		if got := strings.TrimSpace(c.Do(splitArgs(command)...).String()); got != want {
			c.T.Errorf("%.80s: %.200s, want %.200s", command, got, want)
		}
	}
}

const wrongType = "-WRONGTYPE Operation against a key holding the wrong kind of value"

// TestDelIfEq tests DELIFEQ against the Valkey 9 documentation.
func TestDelIfEq(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	c.expect(`
		delifeq k token → :0
		set k token → +OK
		delifeq k other → :0
		delifeq k Token → :0
		delifeq k "" → :0
		exists k → :1
		delifeq k token → :1
		exists k → :0
		set k "" → +OK
		delifeq k "" → :1
		hset h f v → :1
		delifeq h v → ` + wrongType + `
		delifeq k → -ERR wrong number of arguments for 'delifeq' command
		delifeq k a b → -ERR wrong number of arguments for 'delifeq' command
		set k token px 100000 → +OK
		delifeq k token → :1`)
	long := strings.Repeat("token ", 1_000) // compressed in the store
	c.Do("SET", "k", long)
	if got := c.Do("DELIFEQ", "k", long[1:]).String() + c.Do("DELIFEQ", "k", long).String(); got != ":0:1" {
		t.Errorf("DELIFEQ on a compressed value = %s, want :0:1", got)
	}
}

// TestDelEx tests DELEX against the Redis 8.4 documentation, except for the digest options.
func TestDelEx(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	c.expect(`
		delex k → :0
		set k v → +OK
		delex k → :1
		hset h f v → :1
		delex h ifeq v → ` + wrongType + `
		delex h ifne v → ` + wrongType + `
		delex h → :1
		delex k ifeq v → :0
		delex k ifne v → :0
		set k v → +OK
		delex k ifeq w → :0
		delex k ifne v → :0
		delex k IFEQ v → :1
		set k v → +OK
		delex k IFNE w → :1
		delex k ifeq → -ERR wrong number of arguments for 'delex' command
		delex k foo v → -ERR syntax error
		delex k ifdeq 0123456789abcdef → -UNSUPPORTED IFDEQ and IFDNE are not supported: use IFEQ or IFNE`)
}

// TestSetIfEq tests SET with IFEQ against the Valkey 8.1 and Redis 8.4 documentation.
func TestSetIfEq(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	c.expect(`
		set k v ifeq v → $null
		exists k → :0
		set k v ex 100 → +OK
		set k w ifeq x → $null
		get k → "v"
		ttl k → :100
		set k w ifeq v → +OK
		get k → "w"
		ttl k → :-1
		set k x ifeq w get → "w"
		set k y ifeq w get → "x"
		get k → "x"
		set k y ifeq x ex 100 → +OK
		ttl k → :100
		set k z keepttl ifeq y → +OK
		ttl k → :100
		set k v ifeq → -ERR syntax error
		set k v nx ifeq z → -ERR syntax error
		set k v ifeq z xx → -ERR syntax error
		hset h f v → :1
		set h w ifeq v → ` + wrongType)
}

func TestInvalidKeyLength_IsRejected(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	invalidKey := "-LIMIT key length must be between 1 and 65535 bytes"
	c.expect(`
		set "" v → ` + invalidKey + `
		get "" → ` + invalidKey + `
		mget a "" → ` + invalidKey + `
		rename a "" → ` + invalidKey + `
		multi → +OK
		set "" v → +QUEUED
		set k v → +QUEUED
		exec → *[` + invalidKey + ` +OK]`)
	if got := c.Do("SET", strings.Repeat("k", 65_536), "v").String(); got != invalidKey {
		t.Errorf("SET with an oversized key = %s", got)
	}
	if got := c.Do("SET", strings.Repeat("k", 65_535), "v").String(); got != "+OK" {
		t.Errorf("SET with a maximum-length key = %s", got)
	}
}

// Redis parses floats with strtold, which also reads hexadecimal numbers and infinity.
func TestIncrByFloat_AcceptsOnlyDecimalNumbers(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	notFloat := "-ERR value is not a valid float"
	c.expect(`
		incrbyfloat k 0x10 → ` + notFloat + `
		incrbyfloat k 0x1p4 → ` + notFloat + `
		incrbyfloat k inf → ` + notFloat + `
		exists k → :0
		set k 0x10 → +OK
		incrbyfloat k 1 → ` + notFloat)
}

func TestScript_RejectsInvalidNumberEvenIfConditionIsFalse(t *testing.T) {
	dial(t, startEndpoint(t).resp).expect(scripts.Replace(`
		eval $DECR 1 missing a → -ERR value is not an integer or out of range
		eval $EXPIRE 1 missing token a → -ERR value is not an integer or out of range`))
}

// An unsupported script must have no effect, and the error must suggest alternatives.
func TestUnsupportedScript_IsRejected(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	for _, command := range [][]string{
		{"EVAL", `redis.call("set",KEYS[1],ARGV[1])`, "1", "k", "v"},
		{"EVAL", `redis.call("zremrangebyscore",KEYS[1],"-inf",ARGV[1])`, "1", "k", "v"},
		{"SCRIPT", "LOAD", "return 1"},
	} {
		got := c.Do(command...).String()
		for _, word := range []string{"-UNSUPPORTED this script is not supported", "DELIFEQ", "coatcheck/symfony"} {
			if !strings.Contains(got, word) {
				t.Errorf("%v: %s lacks %q", command, got, word)
			}
		}
	}
	c.expect(`
		exists k → :0
		rename a b → -ERR no such key
		multi → +OK
		keys * → -UNSUPPORTED this command cannot be queued after MULTI; end the transaction with DISCARD
		exec → -EXECABORT Transaction discarded because of previous errors.`)
}

func TestDatabases_MapToBuckets(t *testing.T) {
	e := startEndpoint(t)
	c := dial(t, e.resp)
	e.MustCall("kv.set", "key", "k", "value", "default")
	e.MustCall("kv.set", "key", "k", "value", "bucket 3", "bucket", "3")
	c.expect(`
		get k → "default"
		select 3 → +OK
		get k → "bucket 3"
		set k "from redis" → +OK`)
	got := e.MustCall("kv.get", "key", "k", "bucket", "3")
	if b, _ := got.([]byte); string(b) != "from redis" {
		t.Errorf("kv.get = %q, want the value written over RESP", got)
	}
}

func TestSessionsAndLocks_AreInaccessible(t *testing.T) {
	e := startEndpoint(t)
	c := dial(t, e.resp)
	e.MustCall("session.commit", "id", "abc", "data", "secret", "ttl_ms", 100_000)
	e.MustCall("lock.acquire", "name", "job", "token", "token")
	c.expect(`
		get abc → $null
		get job → $null
		type abc → +none
		keys * → *[]
		dbsize → :0
		randomkey → $null
		del abc job → :0
		flushdb → +OK
		flushall → +OK`)
	if exists := e.MustCall("session.exists", "id", "abc"); exists != true {
		t.Error("the session was deleted")
	}
	if released := e.MustCall("lock.release", "name", "job", "token", "token"); released != true {
		t.Error("the lock was deleted")
	}
}

// Commands with many keys execute in batches, which must not affect their replies.
func TestMultiKeyCommands_SpanBatches(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	c.expect(`
		set a 1 → +OK
		hset h f v → :1
		set z 2 → +OK`)
	many := append(append([]string{"a", "h"}, slices.Repeat([]string{"missing"}, 2_500)...), "z")
	call := func(command string) string { return c.Do(append([]string{command}, many...)...).String() }
	want := `*["1" $null ` + strings.Repeat("$null ", 2_500) + `"2"]`
	if got := call("MGET"); got != want {
		t.Errorf("MGET: %.100s, want %.100s", got, want)
	}
	for _, command := range []string{"EXISTS", "TOUCH", "UNLINK"} {
		if got := strings.TrimSpace(call(command)); got != ":3" {
			t.Errorf("%s: %.100s, want 3", command, got)
		}
	}
	if got := call("DEL"); !strings.Contains(got, ":0") {
		t.Errorf("DEL of missing keys = %s, want :0", got)
	}
	many[1_500] = ""
	if got := call("DEL"); !strings.HasPrefix(got, "-LIMIT") {
		t.Errorf("DEL with an invalid key = %s, want an error", got)
	}
}
