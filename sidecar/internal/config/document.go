package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// The paths that the packages and their service definitions use.
const (
	PackagedFile    = "/etc/coatcheck/coatcheck.toml"
	PackagedDataDir = "/var/lib/coatcheck"
)

// Document is the text of a configuration file. Its methods return an edited copy, in which all other
// lines are unchanged.
type Document struct {
	Path string
	Text []byte
}

// ReadDocument reads a configuration file without validating it.
func ReadDocument(path string) (Document, error) {
	text, err := fsutil.ReadFile(path, maxFileBytes)
	return Document{Path: path, Text: text}, err
}

// Load is like the function Load, as if the file had this text. isSet reports whether the text or a
// variable sets a key, even to its default.
func (d Document) Load(environ []string) (config Config, isSet func(key string) bool, err error) {
	l := newLoader()
	l.readSettings = func(string) ([]byte, error) { return bytes.TrimPrefix(d.Text, []byte(byteOrderMark)), nil }
	config, _, err = l.load(d.Path, environ, nil)
	return config, func(key string) bool { return l.values[key].source != "" }, err
}

// FormatSetting returns the TOML line that sets a name to a string, a number or a list of them.
func FormatSetting(name string, value any) string {
	text, err := json.Marshal(value) // valid TOML for these types
	if err != nil {
		panic("config: format " + name + ": " + err.Error())
	}
	return fmt.Sprintf("%s = %s", name, bytes.ReplaceAll(text, []byte(`","`), []byte(`", "`)))
}

// Set gives a value to a setting of a section, after the section's other settings. The result does not
// load if the section is an inline table.
func (d Document) Set(section, name string, value any) Document {
	d = d.Unset(section, name)
	newline := "\n"
	if bytes.Contains(d.Text, []byte("\r\n")) {
		newline = "\r\n"
	}
	if len(d.Text) > 0 && !bytes.HasSuffix(d.Text, []byte("\n")) {
		d.Text = slices.Concat(d.Text, []byte(newline))
	}
	at, lines := len(d.Text), newline+"["+section+"]"+newline+FormatSetting(name, value)
	for _, e := range parseExpressions(d.Text) {
		switch {
		case e.table == "."+section:
			at, lines = e.end, FormatSetting(name, value)
		case strings.HasPrefix(e.key, "."+section+"."):
			at, lines = e.end, FormatSetting(section+"."+name, value)
		}
	}
	d.Text = slices.Concat(d.Text[:at], []byte(lines+newline), d.Text[at:])
	return d
}

// Unset removes a setting of a section.
func (d Document) Unset(section, name string) Document {
	for _, e := range parseExpressions(d.Text) {
		if e.key == "."+section+"."+name {
			return Document{Path: d.Path, Text: slices.Concat(d.Text[:e.start], d.Text[e.end:])}
		}
	}
	return d
}

// expression is a table header or a key with its value. Names have the form ".section.name".
type expression struct {
	key        string
	table      string // the header that applies; equal to key for a header
	start, end int    // the offsets of its whole lines
}

// parseExpressions stops at a syntax error.
func parseExpressions(text []byte) (all []expression) {
	document := bytes.TrimPrefix(text, []byte(byteOrderMark))
	skipped := len(text) - len(document)
	table := ""
	var p unstable.Parser
	p.Reset(document)
	for p.NextExpression() {
		node := p.Expression()
		key, span := "", node.Raw
		for part := node.Key(); part.Next(); {
			key += "." + string(part.Node().Data)
			if node.Kind != unstable.KeyValue {
				span = part.Node().Raw
			}
		}
		if node.Kind == unstable.KeyValue {
			key = table + key
		} else {
			table = key
		}
		start := bytes.LastIndexByte(document[:span.Offset], '\n') + 1
		_, rest, _ := bytes.Cut(document[span.Offset+span.Length:], []byte("\n"))
		all = append(all, expression{key: key, table: table, start: skipped + start, end: len(text) - len(rest)})
	}
	return all
}
