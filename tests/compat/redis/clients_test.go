package redis

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// run executes a program and returns its trimmed output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v\n%.2000s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// requirePHP skips the test unless the PHP code, which probes for a dependency, succeeds.
func requirePHP(t *testing.T, code, what string) {
	t.Helper()
	check.RequireProgram(t, "php")
	if err := exec.Command("php", "-r", code).Run(); err != nil {
		check.SkipUnlessCI(t, "PHP lacks "+what)
	}
}

const (
	hasPHPRedis = "exit(extension_loaded('redis') ? 0 : 1);"
	hasPredis   = "exit(stream_resolve_include_path('Predis/autoload.php') ? 0 : 1);"
)

func TestPHPRedis(t *testing.T) {
	requirePHP(t, hasPHPRedis, "the redis extension")
	if got := run(t, "php", "php/phpredis.php", startEndpoint(t).resp); got != "ok" {
		t.Error(got)
	}
}

func TestLaravel_CacheAndLock(t *testing.T) {
	requirePHP(t, hasPHPRedis, "the redis extension")
	requirePHP(t, "@include 'Illuminate/Container/autoload.php'; @include 'Illuminate/Cache/autoload.php'; @include 'Illuminate/Redis/autoload.php'; "+
		"exit(class_exists('Illuminate\\Redis\\RedisManager') && class_exists('Illuminate\\Cache\\RedisStore') ? 0 : 1);",
		"Debian's php-illuminate-cache, php-illuminate-container and php-illuminate-redis")
	e := startEndpoint(t)
	if got := run(t, "php", "-d", "error_reporting=E_ALL & ~E_DEPRECATED", "php/laravel.php", e.resp); got != "ok" {
		t.Error(got)
	}
}

// 20 processes increment a counter in one session, using phpredis session locking.
func TestPHPRedis_SessionsLoseNoUpdates(t *testing.T) {
	requirePHP(t, hasPHPRedis, "the redis extension")
	e := startEndpoint(t)
	const processes, times = 20, 10
	errs := make(chan error, processes)
	for range processes {
		go func() {
			out, err := exec.CommandContext(t.Context(), "php", "php/increments.php", "unix://"+e.resp, "thesession", fmt.Sprint(times)).CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%w: %s", err, out)
			}
			errs <- err
		}()
	}
	for range processes {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if got := run(t, "php", "php/increments.php", "unix://"+e.resp, "thesession", "1"); got != fmt.Sprint(processes*times+1) {
		t.Errorf("counter = %s, want %d", got, processes*times+1)
	}
	dial(t, e.resp).expect("dbsize → :1") // only the session; no lock remains
}

func TestRedisCLI(t *testing.T) {
	check.RequireProgram(t, "redis-cli")
	e := startEndpoint(t)
	for _, version := range []string{"-2", "-3"} {
		for command, want := range map[string]string{
			"-n 3 set k v":            "OK",
			"-n 3 --scan --pattern *": "k",
			"foo":                     "UNSUPPORTED unknown command 'foo'; coatcheck supports only strings, hashes and expiry",
			"info keyspace":           "# Keyspace\ndb3:keys=1,expires=0,avg_ttl=0",
		} {
			run(t, "redis-cli", "-s", e.resp, "-n", "3", "set", "k", "v")
			got := run(t, "redis-cli", append([]string{"-s", e.resp, version}, strings.Fields(command)...)...)
			if got = strings.ReplaceAll(got, "\r", ""); got != want {
				t.Errorf("%s %s: %q, want %q", version, command, got, want)
			}
		}
	}
}

func TestRedisBenchmark(t *testing.T) {
	check.Slow(t)
	check.RequireProgram(t, "redis-benchmark")
	e := startEndpoint(t)
	for _, pipeline := range []string{"1", "16"} {
		out := run(t, "redis-benchmark", "-s", e.resp, "-c", "50", "-n", "2000", "-P", pipeline, "-r", "100", "-q",
			"-t", "ping_inline,ping_mbulk,set,get,incr,hset,mset")
		if strings.Contains(strings.ToLower(out), "err") || strings.Count(out, "requests per second") != 7 {
			t.Errorf("pipeline %s: %s", pipeline, out)
		}
	}
}

func TestGoRedis(t *testing.T) {
	e := startEndpoint(t, withPassword(t))
	for _, protocol := range []int{2, 3} {
		c := redis.NewClient(&redis.Options{
			Network: "unix", Addr: e.resp, Protocol: protocol, Password: "secret", ClientName: "test", DB: 5,
		})
		t.Cleanup(func() { c.Close() })
		checkGoRedis(t, c)
	}
	wrong := redis.NewClient(&redis.Options{Network: "unix", Addr: e.resp, Password: "wrong"})
	defer wrong.Close()
	if err := wrong.Ping(t.Context()).Err(); err == nil || !strings.HasPrefix(err.Error(), "WRONGPASS") {
		t.Errorf("with a wrong password: %v", err)
	}
}

func checkGoRedis(t *testing.T, c *redis.Client) {
	t.Helper()
	ctx := t.Context()
	check := func(what string, want, got any, err error) {
		t.Helper()
		if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v, %v; want %v", what, got, err, want)
		}
	}
	check("FlushDB", "OK", c.FlushDB(ctx).Val(), nil)
	value, err := c.SetArgs(ctx, "k", "w", redis.SetArgs{Mode: "NX", TTL: 100 * time.Second}).Result()
	check("SetArgs", "OK", value, err)
	ttl, err := c.TTL(ctx, "k").Result()
	check("TTL", 100*time.Second, ttl, err)
	if _, err := c.Get(ctx, "missing").Result(); !errors.Is(err, redis.Nil) {
		t.Errorf("Get of a missing key: error = %v, want redis.Nil", err)
	}
	_, err = c.HSet(ctx, "h", "f", "v", "g", "w").Result()
	check("HSet", "", "", err)
	fields, err := c.HGetAll(ctx, "h").Result()
	check("HGetAll", map[string]string{"f": "v", "g": "w"}, fields, err)
	release := redis.NewScript(`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`)
	for i, token := range []string{"other", "w"} { // Run tries EVALSHA and falls back to EVAL
		n, err := release.Run(ctx, c, []string{"k"}, token).Int()
		check("release with "+token, i, n, err)
	}
	results, err := c.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Incr(ctx, "a")
		p.Get(ctx, "a")
		return nil
	})
	check("TxPipelined", "[incr a: 1 get a: 1]", results, err)
	commands, err := c.Command(ctx).Result()
	check("Command", 1, int(commands["get"].FirstKeyPos), err)
}
