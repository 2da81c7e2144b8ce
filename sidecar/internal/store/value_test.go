package store

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

const missing = "<missing>"

// told says in short what a result has.
func told(r Result) string {
	switch text := fmt.Sprintf("%s %d", r.Value, r.N); {
	case r.Status == Refused:
		return r.Reason.String()
	case r.Done:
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
		c      Command
		want   string
		after  string
		ttl    int64
	}{
		{missing, Command{Op: OpSet, Value: []byte("v"), TTL: 100}, "done  0", "v", 100},
		{missing, Command{Op: OpSet, Value: []byte("v"), TTL: -5}, "done  0", "v", -1},
		{"old", Command{Op: OpSet, Value: []byte("v"), WantOld: true}, "done old 0", "v", -1},
		{"old", Command{Op: OpSet, Value: []byte("v"), KeepTTL: true}, "done  0", "v", 5000},
		{missing, Command{Op: OpSet, Value: []byte("v"), KeepTTL: true}, "done  0", "v", -1},
		{missing, Command{Op: OpSet, Value: []byte("v"), If: IfAbsent}, "done  0", "v", -1},
		{"old", Command{Op: OpSet, Value: []byte("v"), If: IfAbsent}, "found  0", "old", 5000},
		{missing, Command{Op: OpSet, Value: []byte("v"), If: IfPresent}, "no  0", missing, -2},
		{"old", Command{Op: OpSet, Value: []byte("v"), If: IfPresent, TTL: 7}, "done  0", "v", 7},
		{"old", Command{Op: OpSet, Value: []byte("v"), If: IfEqual, Match: []byte("old")}, "done  0", "v", -1},
		{"old", Command{Op: OpSet, Value: []byte("v"), If: IfEqual, Match: []byte("olD")}, "found  0", "old", 5000},
		{missing, Command{Op: OpSet, Value: []byte("v"), If: IfEqual}, "no  0", missing, -2},
		{"old", Command{Op: OpSet}, "done  0", "", -1},

		{missing, Command{Op: OpDel}, "no  0", missing, -2},
		{"old", Command{Op: OpDel, If: IfEqual, Match: []byte("ol")}, "found  0", "old", 5000},
		{"old", Command{Op: OpDel, If: IfEqual, Match: []byte("old")}, "done  0", missing, -2},
		{"", Command{Op: OpDel, If: IfEqual}, "done  0", missing, -2},
		{long, Command{Op: OpDel, If: IfEqual, Match: []byte(long[1:] + "t")}, "found  0", long, 5000},
		{long, Command{Op: OpDel, If: IfEqual, Match: []byte(long)}, "done  0", missing, -2},
		{"old", Command{Op: OpGetDel}, "found old 0", missing, -2},
		{missing, Command{Op: OpGetDel}, "no  0", missing, -2},

		{missing, Command{Op: OpExpire, TTL: 100}, "no  0", missing, -2},
		{"old", Command{Op: OpExpire, TTL: 100}, "done  0", "old", 100},
		{"old", Command{Op: OpExpire}, "done  0", "old", -1},
		{"old", Command{Op: OpExpire, TTL: 7, If: IfEqual, Match: []byte("w")}, "no  0", "old", 5000},
		{"old", Command{Op: OpExpire, TTL: 7, If: IfEqual, Match: []byte("old"), WantOld: true}, "done old 0", "old", 7},
		{"old", Command{Op: OpTTL}, "found  5000", "old", 5000},
		{"old", Command{Op: OpVersion}, "found old 5000", "old", 5000},
		{missing, Command{Op: OpVersion}, "no  -1", missing, -2},

		{missing, Command{Op: OpIncr, Delta: 5, TTL: 100}, "found  5", "5", 100},
		{"7", Command{Op: OpIncr, Delta: -9, TTL: 100}, "found  -2", "-2", 5000},
		{missing, Command{Op: OpIncr, Delta: 1, If: IfPresent}, "no  0", missing, -2},
		{"9223372036854775806", Command{Op: OpIncr, Delta: 1}, "found  9223372036854775807", "9223372036854775807", 5000},
		{"9223372036854775807", Command{Op: OpIncr, Delta: 1}, "overflow", "9223372036854775807", 5000},
		{"-9223372036854775808", Command{Op: OpIncr, Delta: -1}, "overflow", "-9223372036854775808", 5000},
		{"-1", Command{Op: OpIncr, Delta: math.MinInt64}, "overflow", "-1", 5000},
		{"-9223372036854775808", Command{Op: OpIncr, Delta: math.MaxInt64}, "found  -1", "-1", 5000},
		{"3", Command{Op: OpIncr, Delta: -5, Floor: &zero}, "found  0", "0", 5000},
		{"9", Command{Op: OpIncr, Delta: -5, Floor: &zero}, "found  4", "4", 5000},
		{missing, Command{Op: OpIncr, Delta: -50, Floor: &seven}, "found  -7", "-7", -1},
		{"", Command{Op: OpIncr, Delta: 1}, "not_integer", "", 5000},
		{"12 ", Command{Op: OpIncr, Delta: 1}, "not_integer", "12 ", 5000},
		{long, Command{Op: OpIncr, Delta: 1}, "not_integer", long, 5000},

		{missing, Command{Op: OpAppend, Value: []byte("ab"), Limit: 2}, "no  2", "ab", -1},
		{missing, Command{Op: OpAppend, Value: []byte("abc"), Limit: 2}, "too_long", missing, -2},
		{"ab", Command{Op: OpAppend, Value: []byte("cde"), Limit: 5}, "no  5", "abcde", 5000},
		{"ab", Command{Op: OpAppend, Value: []byte("cdef"), Limit: 5}, "too_long", "ab", 5000},
	} {
		d := newDesk(t)
		c.c.Key = []byte("k")
		check := func() {
			t.Helper()
			if got, after, ttl := told(d.do(c.c)), d.get("k"), d.ttl("k"); got != c.want || after != c.after || ttl != c.ttl {
				t.Errorf("command %d with %+.30q: %s, want %s; then the value is %.30q with a ttl of %d, want %.30q, %d",
					c.c.Op, c.before, got, c.want, after, ttl, c.after, c.ttl)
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
	return d.do(Command{Op: OpVersion, Key: []byte(key)}).Version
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
	grows("an increment", func() { d.set("k", "1", 0); d.do(Command{Op: OpIncr, Key: []byte("k"), Delta: 1}) })
	grows("an append", func() { d.do(Command{Op: OpAppend, Key: []byte("k"), Value: []byte("x"), Limit: 10}) })
	grows("a deletion", func() { d.do(Command{Op: OpDel, Key: []byte("k")}) })
	grows("a write after it", func() { d.set("k", "v", 10) })
	grows("an expiry", func() { d.now += 10 })
	grows("a write in the moment of the expiry", func() { d.set("k", "v", 5) })
	grows("an expiry that is noticed late", func() { d.now += 60_000; d.sweep() })
	grows("a write", func() { d.set("k", "v", 0) })
	grows("a getdel", func() { d.do(Command{Op: OpGetDel, Key: []byte("k")}) })
	grows("a write", func() { d.set("k", "v", 0) })
	grows("a flush", func() { d.do(Command{Op: OpFlush}) })

	d.set("k", "v", 1000)
	last = d.version("k")
	for what, c := range map[string]Command{
		"a change of the expiry":  {Op: OpExpire, TTL: 5000},
		"a read":                  {Op: OpGet},
		"a set that did not":      {Op: OpSet, If: IfAbsent},
		"a deletion that did not": {Op: OpDel, If: IfEqual, Match: []byte("w")},
		"a refused increment":     {Op: OpIncr, Delta: 1},
		"persist":                 {Op: OpExpire},
	} {
		c.Key = []byte("k")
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
		r := d.do(Command{Op: OpScan, Match: []byte(prefix), Cursor: cursor, Limit: limit})
		for _, key := range r.Keys {
			seen[key]++
		}
		if cursor = r.Cursor; cursor == 0 {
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
				d.do(Command{Op: OpDel, Key: fmt.Appendf(nil, "go%d", next)})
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
	r := d.do(Command{Op: OpScan, Limit: 10})
	if len(r.Keys) != 10 || r.Cursor == 0 {
		t.Errorf("a step for 10 of 20,000 keys returned %d, cursor %d", len(r.Keys), r.Cursor)
	}
	if r.Cursor > math.MaxInt64 {
		t.Errorf("cursor %d does not fit in PHP's integer", r.Cursor)
	}
	// A search for a rare prefix must not visit the whole bucket in one step.
	if r := d.do(Command{Op: OpScan, Match: []byte("needle"), Limit: 10}); r.Cursor == 0 {
		t.Error("a step that found nothing looked at all 20,000 keys")
	}
}
