package releases

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// writeEntries stores an entry of every kind, through every kind of record that a client can cause. A
// second part, with other names, follows the snapshot.
func writeEntries(t *testing.T, d *harness.Daemon, part string) {
	t.Helper()
	c, redis := d.Dial("s"), d.Redis()
	set := func(key string, params ...any) { c.MustCall("kv.set", append([]any{"key", part + key}, params...)...) }
	set("plain", "value", "text")
	set("binary\x00", "value", "\x00\xff\r\n", "bucket", "other")
	set("empty", "value", "")
	set("expiring", "value", "soon", "ttl_ms", lifetimeMillis)
	set("cached", "value", "page", "bucket", cacheBucket, "evictable", true)
	set("compressed", "value", strings.Repeat("compress me ", 2000))
	set("deleted", "value", "gone")
	set("flushed", "value", "gone", "bucket", "flushed")
	set("flushed", "value", "gone", "bucket", "prefix:flushed")
	set("extended", "value", "later")
	c.MustCall("kv.del", "key", part+"deleted")
	c.MustCall("kv.flush", "bucket", "flushed")
	c.MustCall("kv.flush", "bucket", "prefix:", "by_prefix", true)
	c.MustCall("kv.expire", "key", part+"extended", "ttl_ms", lifetimeMillis)
	c.MustCall("kv.append", "key", part+"plain", "value", " and more")
	c.MustCall("kv.incr_by", "key", part+"counter", "delta", -42)
	c.MustCall("kv.mset", "keys", []any{part + "batch1", part + "batch2"}, "values", []any{"one", "two"})
	redis.Do("HSET", part+"hash", "a", "1", "b", "2", "c", "3")
	redis.Do("HDEL", part+"hash", "b")
	redis.Do("HINCRBY", part+"hash", "c", "4")

	commit := func(id string, params ...any) {
		c.MustCall("session.commit", append([]any{"id", part + id, "ttl_ms", lifetimeMillis}, params...)...)
	}
	commit("guest", "data", "cart|i:1;")
	commit("user", "data", "user|i:42;", "label", "42", "prefix", "shop")
	commit("destroyed", "data", "user|i:7;", "label", "7")
	c.MustCall("session.destroy", "id", part+"destroyed")
	c.MustCall("session.import", "id", part+"imported", "data", "old|b:1;", "ttl_ms", lifetimeMillis)

	acquire := func(name, token string, params ...any) {
		c.MustCall("lock.acquire", append([]any{"name", part + name, "token", token}, params...)...)
	}
	acquire("forever", "mine", "owner", "job")
	acquire("leased", "mine", "lease_ms", lifetimeMillis)
	acquire("semaphore", "mine", "slots", 3, "weight", 2)
	acquire("semaphore", "other", "slots", 3)
	acquire("semaphore", "third", "slots", 4)
	c.MustCall("lock.release", "name", part+"semaphore", "token", "third")
	acquire("released", "mine")
	c.MustCall("lock.release", "name", part+"released", "token", "mine")
}

const cacheBucket = "cache"

// contents is what a release has read from a store.
type contents struct {
	Time  time.Time
	Reads []read
}

// read is a request and its response. The Redis endpoint's commands are in upper case.
type read struct {
	Request  []string
	Response any
}

// readEntries reads all that writeEntries has stored. The order of a scan depends on the hash that
// assigns keys to shards, so it is compared too.
func readEntries(t *testing.T, d *harness.Daemon, parts ...string) contents {
	t.Helper()
	requests := [][]string{{"server.sessions"}, {"server.sessions", "label", "42"}, {"lock.list"}, {"server.locks"}}
	for _, bucket := range []string{"", "other", cacheBucket, "flushed", "prefix:flushed"} {
		requests = append(requests, []string{"kv.scan", "bucket", bucket})
		for _, key := range d.MustCall("kv.scan", "bucket", bucket).([]any)[1].([]any) {
			name := fmt.Sprintf("%s", key)
			requests = append(requests, []string{"kv.ttl", "bucket", bucket, "key", name})
			if strings.HasSuffix(name, "hash") {
				requests = append(requests, []string{"HGETALL", name})
			} else {
				requests = append(requests, []string{"kv.get", "bucket", bucket, "key", name})
			}
		}
	}
	for _, part := range parts {
		for _, id := range []string{"guest", "destroyed", "imported"} {
			requests = append(requests, []string{"session.open", "id", part + id})
		}
		requests = append(requests, []string{"session.open", "id", part + "user", "prefix", "shop"})
		for _, name := range []string{"forever", "leased", "semaphore", "released"} {
			requests = append(requests, []string{"lock.info", "name", part + name, "token", "mine"})
		}
	}
	all := contents{Time: time.Now()}
	for _, request := range requests {
		all.Reads = append(all.Reads, read{Request: request, Response: send(d, request)})
	}
	return all
}

// send returns the response to a request, in the types that JSON preserves.
func send(d *harness.Daemon, request []string) any {
	if request[0] == strings.ToUpper(request[0]) {
		return d.Redis().DoString(request...)
	}
	var params []any
	for _, param := range request[1:] {
		params = append(params, param)
	}
	response := d.MustCall(request[0], params...)
	switch request[0] {
	case "session.open": // the token of an unlocked read is the present time
		delete(response.(map[string]any), "fencing_token")
	case "kv.ttl":
		response = map[string]any{"ttl_ms": response}
	}
	return normalize(response)
}

func normalize(v any) any {
	switch v := v.(type) {
	case map[string]any:
		delete(v, "held_ms")
		delete(v, "pid")
		delete(v, "node") // not stored: a node recognizes its clients only until a reboot or a copy
		for name, field := range v {
			v[name] = normalize(field)
		}
		return v
	case []any:
		for i := range v {
			v[i] = normalize(v[i])
		}
		slices.SortStableFunc(v, func(a, b any) int { return cmp.Compare(identify(a), identify(b)) })
		return v
	case []byte:
		return normalize(string(v))
	case string:
		if len(v) > 100 {
			return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(v)))
		}
		return strings.Trim(strconv.QuoteToASCII(v), `"`)
	case nil, bool:
		return v
	}
	return fmt.Sprint(v) // a revision does not fit in a JSON number
}

// identify returns what orders a row of a listing. Other lists keep their order.
func identify(row any) string {
	fields, _ := row.(map[string]any)
	return fmt.Sprint(fields["handle"], fields["name"], fields["fencing_token"])
}

// verify compares a store whose clock has advanced by elapsed with the contents.
func (c contents) verify(t *testing.T, d *harness.Daemon, elapsed time.Duration) {
	t.Helper()
	if len(c.Reads) == 0 {
		t.Fatal("the sample has no contents")
	}
	for _, r := range c.Reads {
		if got := send(d, r.Request); !matches(got, r.Response, elapsed) {
			t.Errorf("%q:\n got %v\nwant %v, %v ago", r.Request, got, r.Response, elapsed)
		}
	}
}

// matches lets a map gain fields, and expects lifetimes to have run down by elapsed.
func matches(got, want any, elapsed time.Duration) bool {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, field := range want {
			remaining := parseMillis(field)
			isLifetime := strings.HasSuffix(name, "_ms") && remaining > 0
			if isLifetime && (remaining-elapsed-parseMillis(fields[name])).Abs() < time.Hour {
				continue
			}
			if isLifetime || !matches(fields[name], field, elapsed) {
				return false
			}
		}
		return fields != nil
	case []any:
		list, isList := got.([]any)
		return isList && slices.EqualFunc(list, want, func(a, b any) bool { return matches(a, b, elapsed) })
	}
	return got == want
}

// parseMillis returns 0 for anything but a number.
func parseMillis(v any) time.Duration {
	ms, _ := strconv.ParseInt(fmt.Sprint(v), 10, 64)
	return time.Duration(ms) * time.Millisecond
}
