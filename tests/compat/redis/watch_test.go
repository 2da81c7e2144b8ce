package redis

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// compareSequence sends commands, separated by semicolons, to both servers.
func (p *serverPair) compareSequence(sequence string) {
	p.t.Helper()
	for command := range strings.SplitSeq(sequence, ";") {
		p.compare(splitArgs(command)...)
	}
}

func TestWatch_DetectsSameModificationsAsRedis(t *testing.T) {
	reference := harness.StartRedis(t)
	e := startEndpoint(t)
	p := &serverPair{t: t, redis: dial(t, reference), coatcheck: dial(t, e.resp)}
	other := &serverPair{t: t, redis: dial(t, reference), coatcheck: dial(t, e.resp)}
	for _, setup := range []string{"DEL k", "SET k 1", "SET k 1 EX 1000", "HSET k f 1 g 1"} {
		for _, modification := range []string{
			"GET k", "TOUCH k", "SET k 1", "SET k 2; SET k 1", "SET k 1; DEL k", "DEL k; SET k 1",
			"SET k 1 NX", "SET k 1 XX", "SET k 1 PXAT 1", "MSET o 1 k 1", "MSETNX k 1", "DEL k",
			"GETDEL k", "INCRBY k 0", "INCRBYFLOAT k 0", "APPEND k ''", "APPEND k x",
			"EXPIRE k 2000", "EXPIRE k 2000 NX", "EXPIRE k 0", "EXPIRE k 2000; PERSIST k",
			"PERSIST k", "GETEX k", "GETEX k PERSIST", "GETEX k EX 2000",
			"HSET k f 1", "HDEL k f", "HDEL k f g", "HDEL k missing", "HINCRBY k f 0",
			"RENAME k k", "RENAME k o", "RENAME k o; RENAME o k", "SET o 1; RENAME o k",
			"SET o 1; RENAMENX o k", "FLUSHDB", "FLUSHALL", "SET k 1; FLUSHDB", "FLUSHDB; SET k 1",
			"SELECT 1; SET k 1; DEL k; SET k 1; FLUSHDB; SELECT 0", "MULTI; SET k 1; EXEC",
			"SET k 1; WATCH k; UNWATCH", "DEL k; WATCH k; UNWATCH", "WATCH k; UNWATCH",
		} {
			p.sent = []string{"modification: " + modification}
			p.compareSequence("FLUSHDB;" + setup + "; WATCH unrelated k")
			other.compareSequence(modification)
			p.compareSequence("MULTI; INCR executed; EXEC; GET executed")
		}
	}
}

func TestWatch_ConnectionStateMatchesRedis(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		p := newServerPair(t, version)
		for _, sequence := range []string{
			"PING", "WATCH k", "WATCH", "UNWATCH", "UNWATCH x", "EXEC", "EXEC x", "DISCARD",
			"SELECT 1", "MULTI; EXEC", "MULTI; DISCARD", "MULTI; UNWATCH; EXEC",
			"MULTI; WATCH o; INCR n; EXEC", "MULTI; GET; EXEC", "MULTI; EXEC x",
			"MULTI; SELECT 1; EXEC; GET k", "MULTI; INCR k; INCR k; EXEC",
			"RESET", "MULTI; RESET", // last, because RESET returns to RESP2
		} {
			for _, format := range []string{"%s", "INCR k; %s", "%s; INCR k"} {
				p.compareSequence("SELECT 0; FLUSHDB; SET k 1; WATCH k k")
				p.compareSequence(fmt.Sprintf(format, sequence))
				p.compareSequence("MULTI; INCR n; EXEC; MGET k n")
			}
		}
	}
}

func TestWatch_RandomSequencesMatchRedis(t *testing.T) {
	p := newServerPair(t, "3")
	g := generator{rand.New(rand.NewPCG(1, 2)), new(int)}
	for range 500 {
		p.compare("WATCH", g.key(), g.key())
		p.compare(g.deterministicCommand()...)
		p.compare("MULTI")
		p.compare(g.deterministicCommand()...)
		p.compare("EXEC")
	}
}

func TestWatch_ExpiryAbortsTransaction(t *testing.T) {
	for _, socket := range []string{harness.StartRedis(t), startEndpoint(t).resp} {
		c := dial(t, socket)
		harness.Eventually(t, harness.Timeout, "a live key is watched", func() (bool, string) {
			c.expect("unwatch → +OK\n set k 1 px 50 → +OK\n watch k → +OK")
			return c.DoString("EXISTS", "k") == ":1", ""
		})
		// Polling another key leaves the expiry of k for EXEC to discover.
		c.expect("set timer 1 px 50 → +OK")
		harness.Eventually(t, harness.Timeout, "the key expires", func() (bool, string) {
			return c.DoString("EXISTS", "timer") == ":0", ""
		})
		c.expect(`
			multi → +OK
			exec → *null
			watch k → +OK
			multi → +OK
			exec → *[]`)
	}
}

func TestWatch_FailureAbortsTransaction(t *testing.T) {
	c := dial(t, startEndpoint(t, "limits.max_frame = '1MiB'").resp)
	for name, test := range map[string]struct {
		accepted int
		key      func(int) string
	}{
		"invalid key":    {0, func(int) string { return "" }},
		"too many keys":  {4096, strconv.Itoa},
		"too many bytes": {17, func(i int) string { return fmt.Sprintf("%60000d", i) }},
	} {
		for i := range test.accepted + 1 {
			if got := c.DoString("WATCH", test.key(i)); (got == "+OK") != (i < test.accepted) {
				t.Fatalf("%s: WATCH %d = %s", name, i, got)
			}
		}
		c.expect("watch k → +OK")
		if got := c.Transact("SET", "k", "1"); !strings.HasPrefix(got, "-EXECABORT") {
			t.Errorf("%s: EXEC = %s, want EXECABORT", name, got)
		}
		if got := c.Transact("EXISTS", "k"); got != "*[:0]" {
			t.Errorf("%s: the next EXEC = %s, want *[:0]", name, got)
		}
	}
}

func TestWatch_ConcurrentIncrementsAreNotLost(t *testing.T) {
	const clients, increments = 6, 100
	e := startEndpoint(t)
	pool := redis.NewClient(&redis.Options{Network: "unix", Addr: e.resp, ReadTimeout: -1})
	defer pool.Close()
	ctx := t.Context()
	harness.Must(t, pool.Set(ctx, "n", 0, 0).Err())
	increment := func(tx *redis.Tx) error {
		n, err := tx.Get(ctx, "n").Int()
		if err != nil {
			return err
		}
		pipe := tx.TxPipeline()
		pipe.Set(ctx, "n", n+1, 0)
		_, err = pipe.Exec(ctx)
		return err
	}
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for committed := 0; committed < increments; {
				if err := pool.Watch(ctx, increment, "n"); err == nil {
					committed++
				} else if !errors.Is(err, redis.TxFailedErr) {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	dial(t, e.resp).expect(fmt.Sprintf(`get n → "%d"`, clients*increments))
}

func TestWatch_DrupalLock(t *testing.T) {
	requirePHP(t, hasPHPRedis, "the redis extension")
	t.Run("redis", func(t *testing.T) { harness.CheckDrupalLock(t, harness.StartRedis(t)) })
	t.Run("coatcheck", func(t *testing.T) { harness.CheckDrupalLock(t, startEndpoint(t).resp) })
}
