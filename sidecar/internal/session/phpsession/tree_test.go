package phpsession

import (
	"strings"
	"testing"
	"unicode"
)

func TestFormatTree(t *testing.T) {
	for data, want := range map[string]string{
		`n|i:1;cart|a:2:{i:0;s:3:"a` + "\x1b" + `b";s:1:"k";N;}`: "n: 1\ncart: array\n  0: \"a\\x1bb\"\n  k: null\n",
		`a:2:{s:1:"a";b:1;s:3:"b c";R:1;}`:                       "a: true\n\"b c\": reference to value 1\n",
		"t|s:31:\"O:3:\"A\\B\":1:{s:4:\"\x00*\x00p\";d:1.5;}\";": "t: serialized object A\\B\n  p: 1.5\n",
		`{"a":["` + "\u009b\u202e" + `"]}`:                       "{\n  \"a\": [\n    \"\\u009b\\u202e\"\n  ]\n}\n",
		"":                                                       "",
	} {
		if got, ok := FormatTree(data); !ok || got != want {
			t.Errorf("FormatTree(%q) = %q, %t; want %q", data, got, ok, want)
		}
	}
	for _, data := range []string{"eyJpdiI6IiJ9", "\x00\x00\x00\x02\x14", `n|i:1`, `a:1:{}`} {
		if got, ok := FormatTree(data); ok {
			t.Errorf("FormatTree(%q) = %q, want no tree", data, got)
		}
	}
}

func TestFormatTree_BoundsIndentationOfJSON(t *testing.T) {
	data := strings.Repeat("[", 1000) + "\"\u009b\",\r1" + strings.Repeat("]", 1000)
	want := strings.Repeat("[", 1000) + `"\u009b",1` + strings.Repeat("]", 1000) + "\n"
	if got, ok := FormatTree(data); !ok || got != want {
		t.Errorf("got %d bytes and %t, want one line of %d bytes", len(got), ok, len(want))
	}
}

func FuzzFormatTree(f *testing.F) {
	f.Add("\x1b|i:\x1b;a|C:1:\"\x1b\":1:{\x1b}e|E:1:\"\x9b\";")
	f.Add("a|" + strings.Repeat("a:1:{i:0;", 100) + "N;" + strings.Repeat("}", 100))
	f.Fuzz(func(t *testing.T, data string) {
		tree, _ := FormatTree(data)
		if strings.ContainsFunc(tree, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }) {
			t.Errorf("FormatTree(%q) = %q", data, tree)
		}
	})
}
