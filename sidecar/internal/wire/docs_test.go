package wire

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func readProtocolDoc(t *testing.T) string {
	t.Helper()
	b, err := os.ReadFile("../../../docs/reference/protocol.md")
	check.Must(t, err)
	return string(b)
}

type tableRow []string

var codeSpanPattern = regexp.MustCompile("`([^`]+)`")

// codeSpans returns the contents of the Markdown code spans in a cell.
func codeSpans(cell string) (spans []string) {
	for _, m := range codeSpanPattern.FindAllStringSubmatch(cell, -1) {
		spans = append(spans, m[1])
	}
	return spans
}

// findTableRows returns the rows of every Markdown table whose first column has the heading.
func findTableRows(doc, heading string) (rows []tableRow) {
	inTable := false
	for line := range strings.Lines(doc) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "|") {
			inTable = false
			continue
		}
		cells := strings.Split(strings.Trim(line, "|"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		switch {
		case strings.EqualFold(cells[0], heading):
			inTable = true
		case inTable && !strings.HasPrefix(cells[0], "---"):
			rows = append(rows, cells)
		}
	}
	return rows
}

func TestProtocolDoc_MatchesMethods(t *testing.T) {
	doc := readProtocolDoc(t)
	documented := map[string]bool{}
	for _, r := range findTableRows(doc, "method") {
		name := codeSpans(r[0])[0]
		documented[name] = true
		m, ok := methodByName[name]
		if !ok {
			t.Errorf("docs/reference/protocol.md documents the unknown method %s", name)
			continue
		}
		// Parentheses contain defaults and enum values, not parameter names.
		cell := regexp.MustCompile(`\([^)]*\)`).ReplaceAllString(r[1], "")
		inDocs := codeSpans(cell)
		if strings.HasPrefix(name, "kv.") || strings.HasPrefix(name, "lock.") {
			inDocs = append(inDocs, "bucket") // documented once per section
		}
		var inCode []string
		for _, p := range m.Spec().schema.params {
			inCode = append(inCode, p.name)
		}
		slices.Sort(inDocs)
		slices.Sort(inCode)
		if !slices.Equal(slices.Compact(inDocs), inCode) {
			t.Errorf("%s: docs/reference/protocol.md lists the parameters %v, want %v", name, inDocs, inCode)
		}
	}
	for name := range methodByName {
		if !documented[name] {
			t.Errorf("docs/reference/protocol.md does not document the method %s", name)
		}
	}
}

func TestProtocolDoc_MatchesErrorCodes(t *testing.T) {
	var inDocs []string
	for _, r := range findTableRows(readProtocolDoc(t), "code") {
		inDocs = append(inDocs, codeSpans(r[0])[0])
	}
	var inCode []string
	for _, c := range Codes {
		inCode = append(inCode, string(c))
	}
	if !slices.Equal(inDocs, inCode) {
		t.Errorf("docs/reference/protocol.md lists the codes %v, want %v", inDocs, inCode)
	}
}

func TestProtocolDoc_MatchesLimits(t *testing.T) {
	doc := readProtocolDoc(t)
	for _, phrase := range []string{"Keys are 1 to 65,535 bytes", "`token` is 1 to 255 bytes", "(16 MiB by default", "`version` = 1"} {
		if !strings.Contains(doc, phrase) {
			t.Errorf("docs/reference/protocol.md no longer contains %q; check the limit and update this test", phrase)
		}
	}
	if MaxKeyLen != 65_535 || maxNameLen != 255 || DefaultMaxFrame != 16<<20 || Version != 1 {
		t.Error("a limit changed; update docs/reference/protocol.md and this test")
	}
}
