package phpsession

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
)

// maxTreeDepth bounds the indentation, and thereby the size of a tree.
const maxTreeDepth = 32

// FormatTree returns session data as indented text without control characters other than newlines.
// It reports false if the data is in none of the formats, as when it is encrypted.
func FormatTree(data string) (string, bool) {
	if isJSONContainer(data) {
		return indentJSON(data), true
	}
	serialized := treeWriter{scanner: scanner{data: data, allowsReferences: true}}
	if strings.HasPrefix(data, "a:") {
		serialized.expect("a:")
		serialized.writeEntries(0)
		if serialized.succeeded() {
			return serialized.out.String(), true
		}
	}
	w := treeWriter{scanner: scanner{data: data, allowsReferences: true}}
	for w.offset < len(data) && !w.failed {
		w.writeEntry(w.readUntil('|'), 0)
	}
	return w.out.String(), w.succeeded()
}

func isJSONContainer(data string) bool {
	return (strings.HasPrefix(data, "{") || strings.HasPrefix(data, "[")) && json.Valid([]byte(data))
}

// exceedsTreeDepth reports whether valid JSON is nested too deeply to be indented.
func exceedsTreeDepth(data string) bool {
	decoder := jsontext.NewDecoder(strings.NewReader(data), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	for decoder.StackDepth() <= maxTreeDepth {
		if _, err := decoder.ReadToken(); err != nil {
			return !errors.Is(err, io.EOF)
		}
	}
	return true
}

// indentJSON formats valid JSON, on one line if it exceeds maxTreeDepth.
func indentJSON(data string) string {
	var indented bytes.Buffer
	if exceedsTreeDepth(data) {
		_ = json.Compact(&indented, []byte(data))
	} else {
		_ = json.Indent(&indented, []byte(data), "", "  ")
	}
	return display.Escape(strings.TrimSpace(indented.String())) + "\n"
}

// treeWriter prints the output of serialize() as it scans it.
type treeWriter struct {
	scanner
	out strings.Builder
}

func (w *treeWriter) writeEntries(depth int) {
	count := w.readLength()
	w.expect("{")
	for i := 0; i < count && !w.failed; i++ {
		key := w.readKey()
		if strings.HasPrefix(key, "\x00") { // a property that is not public has its class between NULs
			key = key[strings.LastIndexByte(key, 0)+1:]
		}
		w.writeEntry(key, depth)
	}
	w.expect("}")
}

func (w *treeWriter) writeEntry(key string, depth int) {
	fmt.Fprintf(&w.out, "%*s%s: ", 2*depth, "", display.QuoteIfNeeded(key))
	w.writeValue(depth)
}

// writeValue completes the current line, and adds those of the value's entries.
func (w *treeWriter) writeValue(depth int) {
	if depth >= maxTreeDepth {
		w.skipValue(depth)
		w.out.WriteString("…\n")
		return
	}
	switch w.readBytes(2) {
	case "N;":
		w.out.WriteString("null\n")
	case "b:":
		fmt.Fprintln(&w.out, w.readUntil(';') != "0")
	case "i:", "d:":
		fmt.Fprintln(&w.out, display.QuoteIfNeeded(w.readUntil(';')))
	case "r:", "R:":
		fmt.Fprintln(&w.out, "reference to value", display.QuoteIfNeeded(w.readUntil(';')))
	case "E:":
		fmt.Fprintln(&w.out, "enum", display.QuoteIfNeeded(w.readString(";")))
	case "s:":
		w.writeString(w.readString(";"), depth)
	case "a:":
		w.out.WriteString("array\n")
		w.writeEntries(depth + 1)
	case "O:":
		fmt.Fprintln(&w.out, "object", display.QuoteIfNeeded(w.readString(":")))
		w.writeEntries(depth + 1)
	case "C:":
		class := w.readString(":")
		size := w.readLength()
		w.expect("{")
		fmt.Fprintln(&w.out, "object", display.QuoteIfNeeded(class), strconv.Quote(w.readBytes(size)))
		w.expect("}")
	default:
		w.failed = true
	}
}

// writeString expands a string that holds a serialized object, such as Symfony's security token.
func (w *treeWriter) writeString(text string, depth int) {
	if strings.HasPrefix(text, "O:") {
		nested := treeWriter{scanner: scanner{data: text, allowsReferences: true}}
		nested.writeValue(depth)
		if nested.succeeded() {
			w.out.WriteString("serialized " + nested.out.String())
			return
		}
	}
	fmt.Fprintln(&w.out, strconv.Quote(text))
}
