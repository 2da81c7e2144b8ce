// Package display formats numbers and untrusted text for people to read.
package display

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// Escape makes text safe for a terminal. It keeps newlines and tabs, writes other invisible
// characters as JSON escapes, and replaces invalid UTF-8. JSON keeps its meaning.
func Escape(text string) string { return escapeExcept(text, "\n\t") }

// EscapeLine is like Escape, for text that must not begin another line or column.
func EscapeLine(text string) string { return escapeExcept(text, "") }

func escapeExcept(text, kept string) string {
	var escaped strings.Builder
	for _, r := range text {
		if unicode.IsGraphic(r) || strings.ContainsRune(kept, r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	return escaped.String()
}

// QuoteIfNeeded quotes a name that would be ambiguous or unsafe on a terminal. A backslash is no
// reason, because it is part of the names of PHP's classes.
func QuoteIfNeeded(name string) string {
	if name == "" || strings.ContainsFunc(name, needsQuoting) {
		return strconv.Quote(name)
	}
	return name
}

func needsQuoting(r rune) bool {
	return !unicode.IsGraphic(r) || unicode.IsSpace(r) || r == '"' || r == unicode.ReplacementChar
}
