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

// told says in short what a result has.
func told(c command.Command, r command.Result) string {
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
		return "done " + text
	case r.Found:
		return "found " + text
	default:
		return "no " + text
	}
}

// TestValues runs one command on a key in each row. An expired value is the same as none.
func TestValues(t *testing.T) {
	long, zero, seven := strings.Repeat("token ", 10_000), int64(0), int64(-7)
	for _, c := range []struct {
		before string // it expires in 5,000 ms
		c      command.Command
		want   string
		after  string
		ttl    int64
	}{
		{missing, &command.Set{Expiry: command.Expiry{TTLMillis: 100}, Value: []byte("v")}, "done  0", "v", 100},
		{missing, &command.Set{Expiry: command.Expiry{TTLMillis: -5}, Value: []byte("v")}, "done  0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), ReturnOld: true}, "done old 0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), KeepTTL: true}, "done  0", "v", 5000},
		{missing, &command.Set{Value: []byte("v"), KeepTTL: true}, "done  0", "v", -1},
		{missing, &command.Set{Value: []byte("v"), If: command.IfAbsent}, "done  0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), If: command.IfAbsent}, "found  0", "old", 5000},
		{missing, &command.Set{Value: []byte("v"), If: command.IfPresent}, "no  0", missing, -2},
		{"old", &command.Set{Expiry: command.Expiry{TTLMillis: 7}, Value: []byte("v"), If: command.IfPresent}, "done  0", "v", 7},
		{"old", &command.Set{Value: []byte("v"), If: command.IfEqual, Expected: []byte("old")}, "done  0", "v", -1},
		{"old", &command.Set{Value: []byte("v"), If: command.IfEqual, Expected: []byte("olD")}, "found  0", "old", 5000},
		{missing, &command.Set{Value: []byte("v"), If: command.IfEqual}, "no  0", missing, -2},
		{"old", &command.Set{}, "done  0", "", -1},

		{missing, &command.Delete{}, "no  0", missing, -2},
		{"old", &command.Delete{If: command.IfEqual, Expected: []byte("ol")}, "found  0", "old", 5000},
		{"old", &command.Delete{If: command.IfEqual, Expected: []byte("old")}, "done  0", missing, -2},
		{"", &command.Delete{If: command.IfEqual}, "done  0", missing, -2},
		{long, &command.Delete{If: command.IfEqual, Expected: []byte(long[1:] + "t")}, "found  0", long, 5000},
		{long, &command.Delete{If: command.IfEqual, Expected: []byte(long)}, "done  0", missing, -2},
		{"old", &command.GetDelete{}, "found old 0", missing, -2},
		{missing, &command.GetDelete{}, "no  0", missing, -2},

		{missing, &command.Expire{Expiry: command.Expiry{TTLMillis: 100}}, "no  0", missing, -2},
		{"old", &command.Expire{Expiry: command.Expiry{TTLMillis: 100}}, "done  0", "old", 100},
		{"old", &command.Expire{}, "done  0", "old", -1},
		{"old", &command.Expire{Expiry: command.Expiry{TTLMillis: 7}, If: command.IfEqual, Expected: []byte("w")}, "no  0", "old", 5000},
		{"old", &command.Expire{Expiry: command.Expiry{TTLMillis: 7}, If: command.IfEqual, Expected: []byte("old"), ReturnValue: true}, "done old 0", "old", 7},
		{"old", &command.TTL{}, "found  5000", "old", 5000},
		{"old", &command.GetVersion{}, "found old 5000", "old", 5000},
		{missing, &command.GetVersion{}, "no  -1", missing, -2},

		{missing, &command.Incr{Expiry: command.Expiry{TTLMillis: 100}, Delta: 5}, "found  5", "5", 100},
		{"7", &command.Incr{Expiry: command.Expiry{TTLMillis: 100}, Delta: -9}, "found  -2", "-2", 5000},
		{missing, &command.Incr{Delta: 1, MustExist: true}, "no  0", missing, -2},
		{"9223372036854775806", &command.Incr{Delta: 1}, "found  9223372036854775807", "9223372036854775807", 5000},
		{"9223372036854775807", &command.Incr{Delta: 1}, "overflow", "9223372036854775807", 5000},
		{"-9223372036854775808", &command.Incr{Delta: -1}, "overflow", "-9223372036854775808", 5000},
		{"-1", &command.Incr{Delta: math.MinInt64}, "overflow", "-1", 5000},
		{"-9223372036854775808", &command.Incr{Delta: math.MaxInt64}, "found  -1", "-1", 5000},
		{"3", &command.Incr{Delta: -5, Floor: &zero}, "found  0", "0", 5000},
		{"9", &command.Incr{Delta: -5, Floor: &zero}, "found  4", "4", 5000},
		{missing, &command.Incr{Delta: -50, Floor: &seven}, "found  -7", "-7", -1},
		{"", &command.Incr{Delta: 1}, "not_integer", "", 5000},
		{"12 ", &command.Incr{Delta: 1}, "not_integer", "12 ", 5000},
		{long, &command.Incr{Delta: 1}, "not_integer", long, 5000},

		{missing, &command.Append{Value: []byte("ab"), MaxLength: 2}, "no  2", "ab", -1},
		{missing, &command.Append{Value: []byte("abc"), MaxLength: 2}, "too_long", missing, -2},
		{"ab", &command.Append{Value: []byte("cde"), MaxLength: 5}, "no  5", "abcde", 5000},
		{"ab", &command.Append{Value: []byte("cdef"), MaxLength: 5}, "too_long", "ab", 5000},
	} {
		d := newDesk(t)
		c.c.Head().Key = []byte("k")
		check := func() {
			t.Helper()
			if got, after, ttl := told(c.c, d.do(c.c)), d.get("k"), d.ttl("k"); got != c.want || after != c.after || ttl != c.ttl {
				t.Errorf("command %d with %+.30q: %s, want %s; then the value is %.30q with a ttl of %d, want %.30q, %d",
					c.c.Op(), c.before, got, c.want, after, ttl, c.after, c.ttl)
			}
			d.sound()
		}
		if c.before != missing {
			d.set("k", c.before, 5000)
			check()
			continue
		}
		check()
		d.set("k", "expired", 10)
		d.now += 10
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
		"", "-", "+1", "01", "-0", "-01", " 1", "1 ", "1.0", "x", "9223372036854775808", "-9223372036854775809", "99999999999999999999", "--1",
	} {
		if got, ok := ParseInt([]byte(text)); ok {
			t.Errorf("%q was read as %d", text, got)
		}
	}
}

func (d *desk) version(key string) uint64 {
	return commandtest.Run(d.do, &command.GetVersion{Header: forKey(key)}).Response.Version
}

func TestVersionsGrow(t *testing.T) {
	d := newDesk(t)
	last := d.version("k")
	if last == 0 {
		t.Error("the version of a missing key is 0, which asks for any")
	}
	grows := func(what string, change func()) {
		t.Helper()
		change()
		now := d.version("k")
		if now <= last {
			t.Errorf("%s: version %d after %d", what, now, last)
		}
		last = now
	}
	grows("a write", func() { d.set("k", "v", 0) })
	grows("the same write", func() { d.set("k", "v", 0) })
	grows("an increment", func() { d.set("k", "1", 0); d.do(&command.Incr{Header: forKey("k"), Delta: 1}) })
	grows("an append", func() { d.do(&command.Append{Header: forKey("k"), Value: []byte("x"), MaxLength: 10}) })
	grows("a deletion", func() { d.do(&command.Delete{Header: forKey("k")}) })
	grows("a write after it", func() { d.set("k", "v", 10) })
	grows("an expiry", func() { d.now += 10 })
	grows("a write in the moment of the expiry", func() { d.set("k", "v", 5) })
	grows("an expiry that is noticed late", func() { d.now += 60_000; d.sweep() })
	grows("a write", func() { d.set("k", "v", 0) })
	grows("a getdel", func() { d.do(&command.GetDelete{Header: forKey("k")}) })
	grows("a write", func() { d.set("k", "v", 0) })
	grows("a flush", func() { d.do(&command.Flush{}) })

	d.set("k", "v", 1000)
	last = d.version("k")
	for what, c := range map[string]command.Command{
		"a change of the expiry":  &command.Expire{Expiry: command.Expiry{TTLMillis: 5000}},
		"a read":                  &command.Get{},
		"a set that did not":      &command.Set{If: command.IfAbsent},
		"a deletion that did not": &command.Delete{If: command.IfEqual, Expected: []byte("w")},
		"a refused increment":     &command.Incr{Delta: 1},
		"persist":                 &command.Expire{},
	} {
		c.Head().Key = []byte("k")
		d.do(c)
		if now := d.version("k"); now != last {
			t.Errorf("%s changed the version", what)
		}
	}
}

func TestVersionDoesNotDependOnWhenAnExpiryIsNoticed(t *testing.T) {
	a, b := newDesk(t), newDesk(t)
	for _, d := range []*desk{a, b} {
		d.set("k", "v", 10)
		d.now += 10
	}
	a.sweep()
	b.now += 500
	b.sweep()
	if x, y := a.version("k"), b.version("k"); x != y {
		t.Errorf("noticed at once it is %d, noticed late %d", x, y)
	}
}

// scanAll scans a bucket in steps of limit and counts how often it gets each key. It calls between
// after each step.
func (d *desk) scanAll(prefix string, limit int, between func()) map[string]int {
	d.t.Helper()
	seen := map[string]int{}
	var cursor uint64
	for steps := 0; ; steps++ {
		r := commandtest.Run(d.do, &command.Scan{KeyPrefix: []byte(prefix), Cursor: cursor, Limit: limit})
		for _, key := range r.Response.Keys {
			seen[key]++
		}
		if cursor = r.Response.Cursor; cursor == 0 {
			return seen
		}
		if steps > 100_000 {
			d.t.Fatal("the scan does not end")
		}
		between()
	}
}

func TestScanReturnsWhatIsThereThroughoutExactlyOnce(t *testing.T) {
	for _, limit := range []int{1, 7, 100, 1000} {
		d := newDesk(t)
		for i := range 3000 {
			d.set(fmt.Sprintf("stay%d", i), "v", 0)
			d.set(fmt.Sprintf("go%d", i), "v", 0)
		}
		next := 0
		seen := d.scanAll("", limit, func() { // others come and go meanwhile
			for range min(20, 3000-next) {
				d.do(&command.Delete{Header: forKey(fmt.Appendf(nil, "go%d", next))})
				d.set(fmt.Sprintf("come%d", next), "v", 0)
				next++
			}
		})
		for i := range 3000 {
			if n := seen[fmt.Sprintf("stay%d", i)]; n != 1 {
				t.Fatalf("limit %d: stay%d was returned %d times", limit, i, n)
			}
		}
		for key, n := range seen {
			if n != 1 {
				t.Fatalf("limit %d: %s was returned %d times", limit, key, n)
			}
		}
	}
}

func TestScanOfAPrefix(t *testing.T) {
	d := newDesk(t)
	for i := range 2000 {
		d.set(fmt.Sprintf("a:%d", i), "v", 0)
		d.set(fmt.Sprintf("b:%d", i), "v", 0)
	}
	d.set("a:", "v", 0)
	d.set("a:gone", "v", 5)
	d.now += 5
	seen := d.scanAll("a:", 50, func() {})
	if len(seen) != 2001 {
		t.Errorf("%d keys begin with a:, want 2001", len(seen))
	}
}

func TestScanStepIsBounded(t *testing.T) {
	d := newDesk(t)
	for i := range 20_000 {
		d.set(fmt.Sprint(i), "v", 0)
	}
	r := commandtest.Run(d.do, &command.Scan{Limit: 10})
	if len(r.Response.Keys) != 10 || r.Response.Cursor == 0 {
		t.Errorf("a step for 10 of 20,000 keys returned %d, cursor %d", len(r.Response.Keys), r.Response.Cursor)
	}
	if r.Response.Cursor > math.MaxInt64 {
		t.Errorf("cursor %d does not fit in PHP's integer", r.Response.Cursor)
	}
	// A search for a rare prefix must not visit the whole bucket in one step.
	if r := commandtest.Run(d.do, &command.Scan{KeyPrefix: []byte("needle"), Limit: 10}); r.Response.Cursor == 0 {
		t.Error("a step that found nothing looked at all 20,000 keys")
	}
}
