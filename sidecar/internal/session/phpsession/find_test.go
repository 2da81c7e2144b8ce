package phpsession

import (
	"slices"
	"testing"
)

func TestFinder_MatchesOnlyTheValueAtThePath(t *testing.T) {
	for _, c := range []struct {
		format     Format
		keys, data string
		want       bool
	}{
		{FormatPHP, "u", "u|i:42;", true},
		{FormatPHP, "u.id", `u|a:1:{s:2:"id";s:2:"42";}`, true},
		{FormatPHP, "u.id", "u|O:1:\"U\":1:{s:5:\"\x00U\x00id\";i:42;}again|r:1;old|C:1:\"S\":3:{abc}", true},
		{FormatPHP, "t.id", `t|s:26:"O:1:"T":1:{s:2:"id";i:42;}";`, true},
		{FormatPHPSerialize, "login_*", `a:1:{s:9:"login_web";i:42;}`, true},
		{FormatJSON, "u", `{"u":42}`, true},
		{FormatJSON, "u", `{"u":"\u00342"}`, true},
		{FormatPHP, "u", "u|i:421;", false},
		{FormatPHP, "u", "u|i:7;friend|i:42;", false},
		{FormatPHP, "u", "u|a:1:{i:0;i:42;}", false},
		{FormatPHP, "u", "u|i:42;truncated|s:9:", false},
		{"igbinary", "u", "u|i:42;", false},
	} {
		if got := slices.Contains(NewFinder(c.format, c.keys).Values(c.data), "42"); got != c.want {
			t.Errorf("%q in %q: got %t", c.keys, c.data, got)
		}
	}
}
