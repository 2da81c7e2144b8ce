package phpsession

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func mergeStrings(format Format, keys, base, stored, incoming string) Result {
	return Merge(Request{Format: format, Keys: keys, Base: []byte(base), Stored: []byte(stored), Incoming: []byte(incoming)})
}

func TestMerge(t *testing.T) {
	tests := []struct {
		name                         string
		keys                         string
		base, stored, incoming, want string
		conflict                     bool
		overwritten                  []string
	}{
		{
			name: "undeclared keys are one unit", keys: "seen",
			base: `{"user":"eve","verified":false}`, stored: `{"user":"eve","verified":true}`,
			incoming: `{"user":"alice","verified":false}`, want: `{"user":"alice","verified":false}`, conflict: true,
		},
		{
			name: "identical changes to the unit conflict", keys: "seen",
			base: `{"n":1}`, stored: `{"n":2}`, incoming: `{"n":2}`, want: `{"n":2}`, conflict: true,
		},
		{
			name: "a declared key does not undo a logout", keys: "seen",
			base: `{"user":1,"seen":1}`, stored: `{"seen":1}`, incoming: `{"user":1,"seen":2}`, want: `{"seen":2}`,
		},
		{
			name: "a declared value is opaque", keys: "pos",
			stored: `{"pos":[52,13]}`, incoming: `{"pos":[48,2]}`, want: `{"pos":[48,2]}`, overwritten: []string{"pos"},
		},
		{
			name: "a list is not split", keys: "pos.*",
			base: `{"pos":[0,0]}`, stored: `{"pos":[1,0]}`, incoming: `{"pos":[0,1]}`, want: `{"pos":[0,1]}`, conflict: true,
		},
		{
			name: "appends to an array with a hole conflict", keys: "up.*",
			base: `{"up":{"1":"a"}}`, stored: `{"up":{"1":"a","2":"b"}}`, incoming: `{"up":{"1":"a","2":"c"}}`,
			want: `{"up":{"1":"a","2":"c"}}`, conflict: true,
		},
		{
			name: "identical appends conflict", keys: "up.*",
			base: `{"up":{"k":1}}`, stored: `{"up":{"k":1,"0":"b"}}`, incoming: `{"up":{"k":1,"0":"b"}}`,
			want: `{"up":{"k":1,"0":"b"}}`, conflict: true,
		},
		{
			name: "two appended arrays are not combined", keys: "up.*.*",
			base: `{"up":{"1":[]}}`, stored: `{"up":{"1":[],"2":{"a":1}}}`, incoming: `{"up":{"1":[],"2":{"b":2}}}`,
			want: `{"up":{"1":[],"2":{"b":2}}}`, conflict: true,
		},
		{
			name: "removing a renumbered element conflicts", keys: "up.*",
			base: `{"up":{"k":1,"0":"a","1":"b"}}`, stored: `{"up":{"k":1,"0":"b"}}`, incoming: `{"up":{"k":1,"1":"b"}}`,
			want: `{"up":{"k":1,"1":"b"}}`, conflict: true,
		},
		{
			name: "different numeric IDs are merged", keys: "up.*",
			base: `{"up":{"5":"a"}}`, stored: `{"up":{"5":"a","17":"b"}}`, incoming: `{"up":{"42":"c"}}`,
			want: `{"up":{"42":"c","17":"b"}}`,
		},
		{
			name: "a numeric string is not a position", keys: "up.*",
			stored: `{"up":{"07":"a"}}`, incoming: `{"up":{"07":"b"}}`, want: `{"up":{"07":"b"}}`, overwritten: []string{"up.*"},
		},
		{
			name: "both writes create the parent", keys: "up.*",
			stored: `{"up":{"a":1}}`, incoming: `{"up":{"b":2}}`, want: `{"up":{"b":2,"a":1}}`,
		},
		{
			name: "both writes remove a key", keys: "up.*",
			base: `{"up":{"a":1,"b":2}}`, stored: `{"up":{"a":1}}`, incoming: `{"up":{"b":2}}`, want: `{"up":[]}`,
		},
		{
			name: "a write below a removed array conflicts", keys: "user.seen",
			base: `{"user":{"id":1}}`, stored: `[]`, incoming: `{"user":{"id":1,"seen":2}}`,
			want: `{"user":{"id":1,"seen":2}}`, conflict: true,
		},
		{
			name: "removing an array discards its declared keys", keys: "user.*en",
			base: `{"user":{"id":1}}`, stored: `{"user":{"id":1,"seen":2}}`, incoming: `[]`,
			want: `[]`, overwritten: []string{"user.*en"},
		},
		{
			name: "escapes and wildcards", keys: ` a\.b ,, tab_*_x`,
			stored: `{"a.b":1,"tab_7_x":2}`, incoming: `{"n":1}`, want: `{"n":1,"a.b":1,"tab_7_x":2}`,
		},
		{name: "an unchanged write keeps the stored data", base: "x", stored: "y", incoming: "x", want: "y"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := mergeStrings(FormatJSON, tt.keys, tt.base, tt.stored, tt.incoming)
			if string(got.Data) != tt.want || got.Conflict != tt.conflict || !slices.Equal(got.Overwritten, tt.overwritten) {
				t.Errorf("got %s, conflict %v, overwritten %v", got.Data, got.Conflict, got.Overwritten)
			}
		})
	}
}

func TestMerge_UnsplittableDataIsOneUnit(t *testing.T) {
	var manyKeys strings.Builder
	for i := range maxEntries + 1 {
		fmt.Fprintf(&manyKeys, "k%d|N;", i)
	}
	for name, data := range map[string]string{
		"shared object":       `a|O:1:"U":0:{}b|r:1;`,
		"reference":           `a|i:1;b|R:1;`,
		"Serializable object": `a|C:1:"U":4:{i:1;}`,
		"another format":      `a:1:{s:1:"a";i:1;}`,
		"duplicate key":       `a|i:1;a|i:2;`,
		"truncated":           `a|s:9:"x";`,
		"too many keys":       manyKeys.String(),
		"too deep":            "a|" + strings.Repeat("a:1:{i:0;", maxValueDepth+1) + "N;" + strings.Repeat("}", maxValueDepth+1),
	} {
		if got := mergeStrings(FormatPHP, "*", "", "x|i:1;", data); !got.Conflict || string(got.Data) != data {
			t.Errorf("%s: the session was split", name)
		}
	}
	if got := mergeStrings("igbinary", "*", "", "x|i:1;", "y|i:1;"); !got.Conflict {
		t.Errorf("a session in an unsupported format was split: %s", got.Data)
	}
}

func FuzzMerge(f *testing.F) {
	f.Add("a, b.*", `a|i:1;`, `a|i:2;b|a:1:{s:1:"x";N;}`, `b|a:1:{i:5;d:0.5;}`)
	f.Add("*.*", `a:0:{}`, `a:1:{s:1:"a";a:0:{}}`, `a:1:{s:1:"b";O:1:"U":0:{}}`)
	f.Add("a.*", `[]`, `{"a":{"x":1}}`, `{ "a": {"y":2}, "b": [] }`)
	f.Fuzz(func(t *testing.T, keys, base, stored, incoming string) {
		for _, format := range []Format{FormatPHP, FormatPHPSerialize, FormatJSON} {
			merged := string(mergeStrings(format, keys, base, stored, incoming).Data)
			if _, ok := format.splitArray(merged); !ok && merged != stored && merged != incoming {
				t.Errorf("%s: the merged session is malformed: %q", format, merged)
			}
		}
	})
}
