package phpsession

import "testing"

func TestMerge_HolderGivesWayIfItChangedOnlyTimes(t *testing.T) {
	const shared = `a|O:1:"A":0:{}b|r:1;`
	const igbinary = "\x00\x00\x00\x02\x14\x01\x11\x01t\x0a"
	for _, c := range []struct {
		name                   string
		format                 Format
		keys                   string
		base, stored, incoming string
		want                   string // empty for a conflict
	}{
		{"replaced", FormatPHP, "", "t|i:1;u|i:7;", "t|i:1;", "t|i:1800000000;u|i:7;", "t|i:1;"},
		{"added", FormatPHP, "", "", "c|i:1;", "t|d:1800000000.5;", "c|i:1;"},
		{"nested string", FormatPHP, "", "", "c|i:1;", `m|a:1:{s:1:"t";s:10:"1800000000";}`, "c|i:1;"},
		{"property", FormatPHP, "", `o|O:1:"A":1:{s:1:"t";N;}`, "c|i:1;", `o|O:1:"A":1:{s:1:"t";i:1800000000;}`, "c|i:1;"},
		{"beside a declared key", FormatPHP, "k", "k|i:1;", "k|i:1;c|i:1;", "k|i:2;t|i:1800000000;", "k|i:2;c|i:1;"},
		{"below a removed array", FormatPHP, "u.k", `u|a:1:{s:1:"i";i:7;}`, "c|i:1;", `u|a:2:{s:1:"i";i:7;s:1:"k";i:2;}`, "c|i:1;"},
		{"beside references", FormatPHP, "k", shared, shared + "c|i:1;", shared + "k|i:2;t|i:1800000000;", shared + "c|i:1;"},
		{"JSON", FormatJSON, "", `{"t":1}`, `{"c":1}`, `{"t":1800000000}`, `{"c":1}`},
		{"igbinary", "igbinary", "", igbinary + "\x60\x00\x00\x00", "other", igbinary + "\x6b\x49\xd2\x00", "other"},
		{"both replaced", FormatPHP, "", "t|i:1;", "t|i:1800000001;", "t|i:1800000000;", "t|i:1800000001;"},
		{"replaced beside an event", FormatPHP, "", "t|i:1;", "t|i:1;v|i:1800000001;", "t|i:1800000000;", "t|i:1;v|i:1800000001;"},
		{"both added", FormatPHP, "", "", "v|i:1800000001;", "t|i:1800000000;", "v|i:1800000001;"},

		{"an event beside a poll", FormatPHP, "", "t|i:1;", "t|i:1800000001;", "t|i:1;v|i:1800000000;", ""},
		{"an event in place of zero", FormatPHP, "k", "t|i:1;v|i:0;", "t|i:1800000001;v|i:0;k|i:1;", "t|i:1;v|i:1800000000;", ""},
		{"a deadline", FormatPHP, "", "", "c|i:1;", "t|i:1800000600;", ""},
		{"an earlier time", FormatPHP, "", "", "c|i:1;", "t|i:1700000000;", ""},
		{"beside a payment", FormatPHP, "", "", "c|i:1;", "t|i:1800000000;paid|b:1;", ""},
		{"beside a removal", FormatPHP, "", "u|i:7;", "u|i:7;c|i:1;", "t|i:1800000000;", ""},
		{"beside an empty array", FormatPHP, "", "", "c|i:1;", "t|i:1800000000;e|a:0:{}", ""},
		{"in place of an array", FormatPHP, "", "t|a:0:{}", "c|i:1;", "t|i:1800000000;", ""},
		{"a declared list", FormatPHP, "l.*", "", "l|a:1:{i:0;i:1;}", "l|a:1:{i:0;i:2;}", ""},
		{"an igbinary counter", "igbinary", "", igbinary + "\x00\x01\x00\x00", "other", igbinary + "\x00\x01\x00\x01", ""},
		{"encrypted", FormatPHP, "", "\x01\x02", "\x03\x04", "\x05\x06", ""},
	} {
		got := Merge(Request{
			Format: c.format, Keys: c.keys, Base: []byte(c.base), Stored: []byte(c.stored), Incoming: []byte(c.incoming),
			Current: Period{1799999900, 1800000002},
		})
		if got.Conflict != (c.want == "") || (!got.Conflict && string(got.Data) != c.want) {
			t.Errorf("%s: got %q with conflict = %t, want %q", c.name, got.Data, got.Conflict, c.want)
		}
	}
}

func TestMerge_DescribesOverlap(t *testing.T) {
	for _, c := range []struct {
		name                   string
		format                 Format
		keys                   string
		base, stored, incoming string
		hasMore, revives       bool
	}{
		{"a counter beside a cart", FormatPHP, "", "n|i:1;", "n|i:2;c|i:1;", "n|i:2;", true, false},
		{"a payment beside a cart", FormatPHP, "", "n|i:1;", "n|i:2;c|i:1;", "n|i:2;p|i:1;", false, false},
		{"a top-up beside a poll", FormatPHP, "", "n|i:1;t|i:1;", "n|i:0;t|i:1800000000;", "n|i:9;t|i:1;", false, false},
		{"more only in a declared key", FormatPHP, "k", "n|i:1;", "n|i:2;k|i:1;", "n|i:3;", false, false},
		{"one value replaced twice", FormatPHP, "", "u|N;", "u|a:1:{i:0;i:1;}", "u|i:7;", false, false},
		{"a removed user", FormatPHP, "", "u|i:7;", "", "u|i:7;p|i:1;", false, true},
		{"a null user", FormatPHP, "k", "u|i:7;", "u|N;", "u|i:7;p|i:1;", false, true},
		{"a false user in JSON", FormatJSON, "", `{"u":7}`, `{"u":false}`, `{"u":7,"p":1}`, false, true},
		{"a removed array with a declared key", FormatPHP, "u.k", `u|a:1:{s:1:"i";i:7;}`, "", `u|a:1:{s:1:"i";i:7;}p|i:1;`, false, true},
		{"a nested removal", FormatPHP, "", `f|a:1:{s:1:"m";i:7;}`, "f|a:0:{}", `f|a:1:{s:1:"m";i:7;}p|i:1;`, false, false},
		{"two uploads at one position", FormatPHP, "u.*", "", "u|a:1:{i:5;i:1;}", "u|a:1:{i:5;i:2;}", false, false},
		{"encrypted", FormatPHP, "", "\x01", "\x02", "\x03", false, false},
	} {
		got := Merge(Request{
			Format: c.format, Keys: c.keys, Base: []byte(c.base), Stored: []byte(c.stored), Incoming: []byte(c.incoming),
			Current: Period{1799999900, 1800000002},
		})
		if !got.Conflict || got.Overlap.StoredHasMore() != c.hasMore || got.Overlap.Revives != c.revives {
			t.Errorf("%s: conflict = %t with %+v, want more = %t and revives = %t", c.name, got.Conflict, got.Overlap, c.hasMore, c.revives)
		}
	}
}
