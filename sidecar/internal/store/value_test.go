package store

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const missing = "<missing>"

// summarize formats an outcome as "status value number", or as the rejection reason.
func summarize(c command.Command, r command.Result) string {
	var number int64
	switch c := c.(type) {
	case *command.TTL:
		number = c.Response.TTLMillis
	case *command.GetVersion:
		number = c.Response.TTLMillis
	case *command.Incr:
		number = c.Response.Number
	case *command.Append:
		number = c.Response.Length
	}
	switch text := fmt.Sprintf("%s %d", commandtest.Value(c), number); {
	case r.Status == command.Refused:
		return r.Reason.String()
	case r.Applied:
		return "applied " + text
	case r.Found:
		return "found " + text
	default:
		return "none " + text
	}
}

// Cases that start with a missing key are repeated with an expired one.
func TestValueCommands(t *testing.T) {
	long, zero, minusSeven := strings.Repeat("token ", 10_000), int64(0), int64(-7)
	for _, c := range []struct {
		before string // initial value, with a TTL of 5,000 ms
		c      command.Command
		want   string
		after  string
		ttl    int64
	}{
		{
			missing,
			&command.Set{Expiry: command.Expiry{TTLMillis: 100}, Value: []byte("v")},
			"applied  0",
			"v",
			100,
		},
		{
			missing,
			&command.Set{Expiry: command.Expiry{TTLMillis: -5}, Value: []byte("v")},
			"applied  0",
			"v",
			-1,
		},
		{"old", &command.Set{Value: []byte("v"), ReturnOld: true}, "applied old 0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), KeepTTL: true}, "applied  0", "v", 5000},
		{missing, &command.Set{Value: []byte("v"), KeepTTL: true}, "applied  0", "v", -1},
		{missing, &command.Set{Value: []byte("v"), If: command.IfAbsent}, "applied  0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), If: command.IfAbsent}, "found  0", "old", 5000},
		{missing, &command.Set{Value: []byte("v"), If: command.IfPresent}, "none  0", missing, -2},
		{
			"old",
			&command.Set{Expiry: command.Expiry{TTLMillis: 7}, Value: []byte("v"), If: command.IfPresent},
			"applied  0",
			"v",
			7,
		},
		{
			"old",
			&command.Set{Value: []byte("v"), If: command.IfEqual, Expected: []byte("old")},
			"applied  0",
			"v",
			-1,
		},
		{
			"old",
			&command.Set{Value: []byte("v"), If: command.IfEqual, Expected: []byte("olD")},
			"found  0",
			"old",
			5000,
		},
		{missing, &command.Set{Value: []byte("v"), If: command.IfEqual}, "none  0", missing, -2},
		{"old", &command.Set{}, "applied  0", "", -1},

		{missing, &command.Delete{}, "none  0", missing, -2},
		{"old", &command.Delete{If: command.IfEqual, Expected: []byte("ol")}, "found  0", "old", 5000},
		{"old", &command.Delete{If: command.IfEqual, Expected: []byte("old")}, "applied  0", missing, -2},
		{"", &command.Delete{If: command.IfEqual}, "applied  0", missing, -2},
		{
			long,
			&command.Delete{If: command.IfEqual, Expected: []byte(long[1:] + "t")},
			"found  0",
			long,
			5000,
		},
		{long, &command.Delete{If: command.IfEqual, Expected: []byte(long)}, "applied  0", missing, -2},
		{"old", &command.GetDelete{}, "found old 0", missing, -2},
		{missing, &command.GetDelete{}, "none  0", missing, -2},

		{missing, &command.Expire{Expiry: command.Expiry{TTLMillis: 100}}, "none  0", missing, -2},
		{"old", &command.Expire{Expiry: command.Expiry{TTLMillis: 100}}, "applied  0", "old", 100},
		{"old", &command.Expire{}, "applied  0", "old", -1},
		{
			"old",
			&command.Expire{Expiry: command.Expiry{TTLMillis: 7}, If: command.IfEqual, Expected: []byte("w")},
			"none  0",
			"old",
			5000,
		},
		{
			"old",
			&command.Expire{
				Expiry:      command.Expiry{TTLMillis: 7},
				If:          command.IfEqual,
				Expected:    []byte("old"),
				ReturnValue: true,
			},
			"applied old 0",
			"old",
			7,
		},
		{"old", &command.TTL{}, "found  5000", "old", 5000},
		{"old", &command.GetVersion{}, "found old 5000", "old", 5000},
		{missing, &command.GetVersion{}, "none  -1", missing, -2},

		{missing, &command.Incr{Expiry: command.Expiry{TTLMillis: 100}, Delta: 5}, "found  5", "5", 100},
		{"7", &command.Incr{Expiry: command.Expiry{TTLMillis: 100}, Delta: -9}, "found  -2", "-2", 5000},
		{missing, &command.Incr{Delta: 1, MustExist: true}, "none  0", missing, -2},
		{
			"9223372036854775806",
			&command.Incr{Delta: 1},
			"found  9223372036854775807",
			"9223372036854775807",
			5000,
		},
		{"9223372036854775807", &command.Incr{Delta: 1}, "overflow", "9223372036854775807", 5000},
		{"-9223372036854775808", &command.Incr{Delta: -1}, "overflow", "-9223372036854775808", 5000},
		{"-1", &command.Incr{Delta: math.MinInt64}, "overflow", "-1", 5000},
		{"-9223372036854775808", &command.Incr{Delta: math.MaxInt64}, "found  -1", "-1", 5000},
		{"3", &command.Incr{Delta: -5, Floor: &zero}, "found  0", "0", 5000},
		{"9", &command.Incr{Delta: -5, Floor: &zero}, "found  4", "4", 5000},
		{missing, &command.Incr{Delta: -50, Floor: &minusSeven}, "found  -7", "-7", -1},
		{"", &command.Incr{Delta: 1}, "not_integer", "", 5000},
		{"12 ", &command.Incr{Delta: 1}, "not_integer", "12 ", 5000},
		{long, &command.Incr{Delta: 1}, "not_integer", long, 5000},

		{missing, &command.Append{Value: []byte("ab"), MaxLength: 2}, "none  2", "ab", -1},
		{missing, &command.Append{Value: []byte("abc"), MaxLength: 2}, "too_long", missing, -2},
		{"ab", &command.Append{Value: []byte("cde"), MaxLength: 5}, "none  5", "abcde", 5000},
		{"ab", &command.Append{Value: []byte("cdef"), MaxLength: 5}, "too_long", "ab", 5000},
	} {
		fx := newFixture(t)
		c.c.Head().Key = []byte("k")
		check := func() {
			t.Helper()
			got, after, ttl := summarize(c.c, fx.apply(c.c)), fx.get("k"), fx.ttl("k")
			if got != c.want || after != c.after || ttl != c.ttl {
				t.Errorf("%v on %+.30q: got %s, want %s; value and TTL = %.30q, %d, want %.30q, %d",
					c.c.Op(), c.before, got, c.want, after, ttl, c.after, c.ttl)
			}
			fx.assertInvariants()
		}
		if c.before != missing {
			fx.set("k", c.before, 5000)
			check()
			continue
		}
		check()
		fx.set("k", "expired", 10)
		fx.now += 10
		check()
	}
}

func TestParseInt(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "7": 7, "-1": -1, "9223372036854775807": math.MaxInt64, "-9223372036854775808": math.MinInt64,
	} {
		if got, ok := ParseInt([]byte(text)); !ok || got != want {
			t.Errorf("%q: %d, %v", text, got, ok)
		}
	}
	for _, text := range []string{
		"", "-", "+1", "01", "-0", "-01", " 1", "1 ", "1.0", "x", "9223372036854775808",
		"-9223372036854775809", "99999999999999999999", "--1",
	} {
		if got, ok := ParseInt([]byte(text)); ok {
			t.Errorf("ParseInt(%q) = %d, want failure", text, got)
		}
	}
}

func (fx *fixture) version(key string) uint64 {
	return commandtest.Run(fx.apply, &command.GetVersion{Header: forKey(key)}).Response.Version
}

func TestVersion_IncreasesOnlyWhenValueChanges(t *testing.T) {
	fx := newFixture(t)
	last := fx.version("k")
	if last == 0 {
		t.Error("missing key has the reserved version 0")
	}
	assertIncreases := func(name string, change func()) {
		t.Helper()
		change()
		now := fx.version("k")
		if now <= last {
			t.Errorf("%s: version %d after %d", name, now, last)
		}
		last = now
	}
	assertIncreases("a write", func() { fx.set("k", "v", 0) })
	assertIncreases("the same write", func() { fx.set("k", "v", 0) })
	assertIncreases("an increment", func() {
		fx.set("k", "1", 0)
		fx.apply(&command.Incr{
			Header: forKey("k"), Delta: 1,
		})
	})
	assertIncreases("an append", func() {
		fx.apply(&command.Append{
			Header: forKey("k"), Value: []byte("x"), MaxLength: 10,
		})
	})
	assertIncreases("a deletion", func() { fx.apply(&command.Delete{Header: forKey("k")}) })
	assertIncreases("a write after deletion", func() { fx.set("k", "v", 10) })
	assertIncreases("an expiry", func() { fx.now += 10 })
	assertIncreases("a write at the instant of expiry", func() { fx.set("k", "v", 5) })
	assertIncreases("a delayed sweep", func() { fx.now += 60_000; fx.sweep() })
	assertIncreases("a write", func() { fx.set("k", "v", 0) })
	assertIncreases("a getdel", func() { fx.apply(&command.GetDelete{Header: forKey("k")}) })
	assertIncreases("a write", func() { fx.set("k", "v", 0) })
	assertIncreases("a flush", func() { fx.apply(&command.Flush{}) })

	fx.set("k", "v", 1000)
	last = fx.version("k")
	for name, c := range map[string]command.Command{
		"a TTL change":                &command.Expire{Expiry: command.Expiry{TTLMillis: 5000}},
		"a read":                      &command.Get{},
		"a failed conditional set":    &command.Set{If: command.IfAbsent},
		"a failed conditional delete": &command.Delete{If: command.IfEqual, Expected: []byte("w")},
		"a refused increment":         &command.Incr{Delta: 1},
		"persist":                     &command.Expire{},
	} {
		c.Head().Key = []byte("k")
		fx.apply(c)
		if now := fx.version("k"); now != last {
			t.Errorf("%s changed the version", name)
		}
	}
}

func TestVersion_IsIndependentOfSweepTime(t *testing.T) {
	a, b := newFixture(t), newFixture(t)
	for _, fx := range []*fixture{a, b} {
		fx.set("k", "v", 10)
		fx.now += 10
	}
	a.sweep()
	b.now += 500
	b.sweep()
	if immediate, delayed := a.version("k"), b.version("k"); immediate != delayed {
		t.Errorf("version = %d after an immediate sweep, %d after a delayed one", immediate, delayed)
	}
}

// scanAll runs a complete scan and counts the occurrences of each key. It calls betweenPages after
// every page but the last.
func (fx *fixture) scanAll(prefix string, limit int, betweenPages func()) map[string]int {
	fx.t.Helper()
	seen := map[string]int{}
	var cursor uint64
	for pages := 0; ; pages++ {
		r := commandtest.Run(fx.apply, &command.Scan{KeyPrefix: []byte(prefix), Cursor: cursor, Limit: limit})
		for _, key := range r.Response.Keys {
			seen[key]++
		}
		if cursor = r.Response.Cursor; cursor == 0 {
			return seen
		}
		if pages > 100_000 {
			fx.t.Fatal("scan did not terminate")
		}
		betweenPages()
	}
}

func TestScan_ReturnsStableKeysExactlyOnce(t *testing.T) {
	for _, limit := range []int{1, 7, 100, 1000} {
		fx := newFixture(t)
		for i := range 3000 {
			fx.set(fmt.Sprintf("stable%d", i), "v", 0)
			fx.set(fmt.Sprintf("deleted%d", i), "v", 0)
		}
		next := 0
		seen := fx.scanAll("", limit, func() { // concurrent inserts and deletes
			for range min(20, 3000-next) {
				fx.apply(&command.Delete{Header: forKey(fmt.Appendf(nil, "deleted%d", next))})
				fx.set(fmt.Sprintf("inserted%d", next), "v", 0)
				next++
			}
		})
		for i := range 3000 {
			if n := seen[fmt.Sprintf("stable%d", i)]; n != 1 {
				t.Fatalf("limit %d: stable%d was returned %d times", limit, i, n)
			}
		}
		for key, n := range seen {
			if n != 1 {
				t.Fatalf("limit %d: %s was returned %d times", limit, key, n)
			}
		}
	}
}

func TestScan_FiltersByPrefix(t *testing.T) {
	fx := newFixture(t)
	for i := range 2000 {
		fx.set(fmt.Sprintf("a:%d", i), "v", 0)
		fx.set(fmt.Sprintf("b:%d", i), "v", 0)
	}
	fx.set("a:", "v", 0)
	fx.set("a:gone", "v", 5)
	fx.now += 5
	seen := fx.scanAll("a:", 50, func() {})
	if len(seen) != 2001 {
		t.Errorf("scan returned %d keys, want 2001", len(seen))
	}
}

func TestScan_BoundsWorkPerPage(t *testing.T) {
	fx := newFixture(t)
	for i := range 20_000 {
		fx.set(fmt.Sprint(i), "v", 0)
	}
	r := commandtest.Run(fx.apply, &command.Scan{Limit: 10})
	if len(r.Response.Keys) != 10 || r.Response.Cursor == 0 {
		t.Errorf("got %d keys and cursor %d, want 10 keys and a non-zero cursor",
			len(r.Response.Keys), r.Response.Cursor)
	}
	if r.Response.Cursor > math.MaxInt64 {
		t.Errorf("cursor %d does not fit in PHP's integer", r.Response.Cursor)
	}
	// A scan for a rare prefix must not visit the whole bucket in one call.
	rare := commandtest.Run(fx.apply, &command.Scan{KeyPrefix: []byte("needle"), Limit: 10})
	if rare.Response.Cursor == 0 {
		t.Error("a single call examined all 20,000 keys")
	}
}
