package redis

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Connection and memory limits are tested in tests/node/overload.

// Laravel leaves the transaction open after an error, and takes any reply to SET for a success.
func TestLimits_RefusedTransactionGrantsNoLock(t *testing.T) {
	requirePHP(t, hasPHPRedis, "phpredis")
	requirePHP(t, hasPredis, "Predis")
	e := startEndpoint(t, splitEnabled)
	for _, library := range []string{"phpredis", "predis"} {
		got := run(t, "php", "-d", "error_reporting=E_ALL & ~E_DEPRECATED", "php/refused_transaction.php", e.resp, library)
		if want := "true LIMIT LIMIT LIMIT true false true"; got != want {
			t.Errorf("%s: got %q, want %q", library, got, want)
		}
	}
}

func TestLimits_CommandSize(t *testing.T) {
	e := startEndpoint(t, "redis.max_arguments = 16", "limits.max_frame = '64KiB'")
	const tooLarge = "-LIMIT the command is too large (limits.max_frame, redis.max_arguments)"
	c := dial(t, e.resp)
	c.Send("not a command\x00\r\n*x\r\n")
	const want = "-UNSUPPORTED unknown command 'not'; coatcheck supports only strings, hashes and expiry\r\n-ERR Protocol error: invalid multibulk length\r\n"
	if got := c.ReadUntilClosed(); got != want {
		t.Errorf("malformed input: %q", got)
	}
	c = dial(t, e.resp)
	value40KiB := strings.Repeat("v", 40<<10)
	c.expect(`
		del` + strings.Repeat(" k", 15) + ` → :0
		del` + strings.Repeat(" k", 16) + ` → ` + tooLarge + `
		set ` + value40KiB + ` ` + value40KiB + ` → ` + tooLarge + `
		set k ` + value40KiB + ` → +OK
		append k ` + value40KiB + ` → -LIMIT string exceeds limits.max_frame
		multi → +OK
		set k ` + value40KiB + ` → +QUEUED
		set k ` + value40KiB + ` → -LIMIT the transaction is too large (limits.max_frame, redis.max_arguments); end the transaction with DISCARD
		exec → -EXECABORT Transaction discarded because of previous errors.`)
}

func TestCrossProtocolHTTPRequest_IsRejected(t *testing.T) {
	e := startEndpoint(t)
	for _, method := range []string{"POST", "GET"} {
		c := dial(t, e.resp)
		c.Send(method + " / HTTP/1.1\r\nHost: localhost\r\n\r\nSET k v\r\n")
		c.ReadUntilClosed()
	}
	dial(t, e.resp).expect("exists k → :0")
}

func TestLimits_ReplySize(t *testing.T) {
	e := startEndpoint(t, "redis.max_reply = '64KiB'")
	c := dial(t, e.resp)
	tooLarge := "-LIMIT reply exceeds redis.max_reply; request less data per command"
	for i := range 200 {
		c.Do("SET", fmt.Sprintf("key:%d:%s", i, strings.Repeat("k", 400)), "v")
		c.Do("HSET", "h", fmt.Sprint(i), strings.Repeat(fmt.Sprint(i, " "), 200))
	}
	c.Do("SET", "zeros", strings.Repeat("0", 60_000)) // compresses to a few bytes
	c.expect(`
		keys * → ` + tooLarge + `
		hgetall h → ` + tooLarge + `
		hscan h 0 match 1 count 1 → ` + tooLarge + `
		hvals h → ` + tooLarge + `
		mget` + strings.Repeat(" zeros", 1_000) + ` → ` + tooLarge + `
		multi → +OK
		get zeros → +QUEUED
		get zeros → +QUEUED
		exec → *[` + tooLarge + ` ` + tooLarge + `]
		ping → +PONG`)
}

func TestLimits_IdleTimeout(t *testing.T) {
	e := startEndpoint(t, "redis.idle_timeout = '100ms'")
	c := dial(t, e.resp)
	c.expect("ping → +PONG")
	if got := c.ReadUntilClosed(); got != "" {
		t.Errorf("received %q before the disconnect, want nothing", got)
	}
}

// The error must name the limit, and the old value must be preserved.
func TestLimits_OutOfMemory(t *testing.T) {
	e := startEndpoint(t, "memory.limit = '1MiB'", "memory.eviction = 'noeviction'")
	c := dial(t, e.resp)
	c.expect("set k old → +OK")
	large := make([]byte, 2<<20)
	rand.Read(large) // incompressible
	got := c.Do("SET", "k", string(large)).String()
	if !strings.HasPrefix(got, "-OOM command not allowed when used memory > 'maxmemory'.") || !strings.Contains(got, "memory.limit") {
		t.Errorf("SET: %.200s", got)
	}
	c.expect(`get k → "old"`)
}

// As in Redis. Otherwise a transaction that replaces a value would only delete it.
func TestLimits_OutOfMemoryAbortsTheWholeTransaction(t *testing.T) {
	large := make([]byte, 2<<20)
	rand.Read(large) // incompressible
	for _, policy := range []string{"noeviction", "allkeys-lru"} {
		e := startEndpoint(t, "memory.limit = '1MiB'", "memory.eviction = '"+policy+"'")
		c := dial(t, e.resp)
		c.expect("hset cart items old → :1")
		c.expect("multi → +OK")
		c.expect("del cart → +QUEUED")
		if got := c.Do("HSET", "cart", "items", string(large)).String(); !strings.HasPrefix(got, "-OOM") {
			t.Errorf("%s: HSET = %.200s, want OOM", policy, got)
		}
		if got := c.Do("EXEC").String(); !strings.HasPrefix(got, "-EXECABORT") {
			t.Errorf("%s: EXEC = %.200s, want EXECABORT", policy, got)
		}
		c.expect(`hget cart items → "old"`)

		if got := c.Do("MSETNX", "a", "1", "b", string(large)).String(); !strings.HasPrefix(got, "-OOM") {
			t.Errorf("%s: MSETNX = %.200s, want OOM", policy, got)
		}
		c.expect("exists a b → :0")
	}
}

func TestLimits_OutOfMemoryAdvisesEvictionOnlyIfItIsOff(t *testing.T) {
	large := make([]byte, 2<<20)
	rand.Read(large) // incompressible
	for policy, wantsAdvice := range map[string]bool{"noeviction": true, "allkeys-lru": false} {
		e := startEndpoint(t, "memory.limit = '1MiB'", "memory.eviction = '"+policy+"'")
		got := dial(t, e.resp).Do("SET", "k", string(large)).String()
		for _, advice := range []string{"memory.eviction", "the whole daemon", "the locks of Redis clients"} {
			if !strings.HasPrefix(got, "-OOM") || strings.Contains(got, advice) != wantsAdvice {
				t.Errorf("%s: SET = %s; want OOM, with %q: %t", policy, got, advice, wantsAdvice)
			}
		}
	}
}

func TestShutdown_ClosesConnectionsAndRemovesSocket(t *testing.T) {
	e := startEndpoint(t)
	c := dial(t, e.resp)
	c.expect("set k v → +OK")
	e.Stop()
	c.ReadUntilClosed()
	if _, err := os.Stat(e.resp); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("socket file was not removed: %v", err)
	}
}

func TestPipeline_BatchesReplies(t *testing.T) {
	c := dial(t, startEndpoint(t).resp)
	c.Send(strings.Repeat(harness.Command("INCR", "n"), 100))
	for i := range 100 {
		if got := c.Reply().String(); got != fmt.Sprintf(":%d", i+1) {
			t.Fatalf("unexpected reply %d: %s", i, got)
		}
	}
	c.SetReadDeadline(time.Now().Add(harness.Timeout))
	c.Send(strings.Repeat(harness.Command("PING"), 50))
	replies := make([]byte, 50*len("+PONG\r\n")+1)
	if n, err := c.Read(replies); err != nil || n != len(replies)-1 {
		t.Errorf("first read returned %d bytes, %v; want all replies", n, err)
	}
}

// TRYAGAIN would make a client retry a transaction that can never fit.
func TestLimits_TransactionBeyondOutputBuffer(t *testing.T) {
	t.Parallel()
	e := startEndpoint(t, "limits.max_frame = '1MiB'", "limits.output_buffer = '8MiB'", "redis.max_reply = '1MiB'")
	c := dial(t, e.resp)
	reply := c.Transact(strings.Fields("DEL" + strings.Repeat(" k", 20_000))...)
	if !strings.Contains(reply, "-LIMIT") || !strings.Contains(reply, "limits.output_buffer") {
		t.Errorf("got %s, want LIMIT with the setting", reply)
	}
}

// The link is so slow that the first reply stays unread for longer than the write timeout of 10 s.
func TestLimits_SlowPipelineIsServed(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const writes, interval = 48, 250 * time.Millisecond
	large := strings.Repeat("x", 2<<20)
	clients := map[string]*client{"redis": dial(t, harness.StartRedis(t)), "coatcheck": dial(t, startEndpoint(t).resp)}
	for _, c := range clients {
		c.Do("SET", "large", large)
		c.Send(harness.Command("GET", "large"))
	}
	for range writes {
		time.Sleep(interval)
		for _, c := range clients {
			c.Send(harness.Command("SET", "small", large[:16<<10]))
		}
	}
	for name, c := range clients {
		if c.Reply().Text != large {
			t.Errorf("%s: GET did not return the value", name)
		}
		for range writes {
			if reply := c.Reply(); reply.Text != "OK" {
				t.Fatalf("%s: SET returned %v", name, reply)
			}
		}
	}
}

func TestLimits_HKeysIgnoresSizeOfValues(t *testing.T) {
	e := startEndpoint(t, "limits.max_frame = '64KiB'", "limits.output_buffer = '1MiB'", "redis.max_reply = '64KiB'")
	value := strings.Repeat("v", 8<<10)
	for _, socket := range []string{harness.StartRedis(t), e.resp} {
		c := dial(t, socket)
		for _, count := range []int{200, 1200} { // the store reads a larger hash from a snapshot
			for i := range count {
				c.Do("HSET", "h", fmt.Sprint(i), value)
			}
			if got := c.Do("HKEYS", "h"); len(got.Elements) != count {
				t.Errorf("%s: HKEYS = %.200s, want %d fields", socket, got, count)
			}
		}
	}
	if got := e.MustCall("kv.hkeys", "key", "h").([]any); len(got) != 1200 {
		t.Errorf("kv.hkeys returned %d fields, want 1200", len(got))
	}
}

// Predis does not throw for the errors in the reply to EXEC, and phpredis 5 cannot parse a single one.
func TestLimits_FullStoreRefusesQueuedWrite(t *testing.T) {
	requirePHP(t, hasPHPRedis, "phpredis")
	requirePHP(t, hasPredis, "Predis")
	e := startEndpoint(t, "memory.limit = '2MiB'")
	for _, socket := range []string{harness.StartRedis(t, "--maxmemory", "2mb"), e.resp} {
		got := run(t, "php", "-d", "error_reporting=E_ALL & ~E_DEPRECATED", "php/full_store.php", socket)
		if want := "OOM OOM OOM 3"; got != want {
			t.Errorf("%s: got %q, want %q", socket, got, want)
		}
	}
}

// Queuing must estimate a write as EXEC does: compressed, and in place of the value in its database.
func TestLimits_QueuesWritesThatFit(t *testing.T) {
	e := startEndpoint(t, "memory.limit = '2MiB'")
	c := dial(t, e.resp)
	random := make([]byte, 40<<10)
	rand.Read(random)
	c.expect("select 3 → +OK")
	stored := 0
	for c.Do("SET", fmt.Sprint(stored), string(random)).Text == "OK" {
		stored++
	}
	c.expect("del 0 → :1")
	c.expect("select 0 → +OK")
	c.expect("multi → +OK")
	c.Do("SET", "compressible", strings.Repeat("v", 1<<20))
	c.expect("select 3 → +QUEUED")
	for i := 1; i < stored; i++ {
		c.Do("SET", fmt.Sprint(i), string(random))
	}
	if got := c.Do("EXEC").String(); strings.Count(got, "+OK") != stored+1 {
		t.Errorf("EXEC = %.200s, want %d times OK", got, stored+1)
	}
	c.expect("exists compressible → :0")
}
