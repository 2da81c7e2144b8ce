package phpsession

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"strconv"
	"strings"
)

// Format is the serialization format of a session. A session in any other format is a single unit.
type Format string

// The formats that can be split into keys.
const (
	FormatPHP          Format = "php"           // session.serialize_handler = php
	FormatPHPSerialize Format = "php_serialize" // the output of serialize()
	FormatJSON         Format = "json"
)

// maxEntries bounds the memory usage of a merge. An array with more entries is not split.
const maxEntries = 1 << 16

// entry is one element of an encoded array.
type entry struct {
	key        string
	encodedKey string // including the separator that precedes the value
	value      string // encoded, and therefore never empty
}

// splitArray returns the entries of an encoded array. It reports false for any other value.
func (f Format) splitArray(data string) ([]entry, bool) {
	switch f {
	case FormatPHP:
		return splitVariables(data)
	case FormatPHPSerialize:
		return splitSerializedArray(data)
	case FormatJSON:
		return splitJSONObject(data)
	}
	return nil, false
}

// joinArray is the inverse of splitArray.
func (f Format) joinArray(entries []entry) string {
	var body strings.Builder
	for i, e := range entries {
		if i > 0 && f == FormatJSON {
			body.WriteByte(',')
		}
		body.WriteString(e.encodedKey)
		body.WriteString(e.value)
	}
	switch {
	case f == FormatPHP:
		return body.String()
	case f == FormatPHPSerialize:
		return "a:" + strconv.Itoa(len(entries)) + ":{" + body.String() + "}"
	case len(entries) == 0:
		return emptyJSONArray
	}
	return "{" + body.String() + "}"
}

// valueFormat returns the format of the values in an array of format f.
func (f Format) valueFormat() Format {
	if f == FormatPHP {
		return FormatPHPSerialize
	}
	return f
}

// emptyJSONArray is how json_encode() encodes an associative array without entries.
const emptyJSONArray = "[]"

func splitJSONObject(data string) ([]entry, bool) {
	if data == emptyJSONArray {
		return nil, true
	}
	decoder := jsontext.NewDecoder(bytes.NewBufferString(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if token, err := decoder.ReadToken(); err != nil || token.Kind() != '{' {
		return nil, false
	}
	var entries []entry
	for decoder.PeekKind() != '}' {
		start := decoder.InputOffset()
		name, err := decoder.ReadToken()
		if err != nil || len(entries) == maxEntries {
			return nil, false
		}
		key := name.String()
		encodedKey := strings.TrimLeft(data[start:decoder.InputOffset()], ", \t\r\n")
		value, err := decoder.ReadValue()
		if err != nil {
			return nil, false
		}
		end := int(decoder.InputOffset())
		entries = append(entries, entry{key: key, encodedKey: encodedKey + ":", value: data[end-len(value) : end]})
	}
	if _, err := decoder.ReadToken(); err != nil || strings.Trim(data[decoder.InputOffset():], " \t\r\n") != "" {
		return nil, false
	}
	return entries, true
}

func jsonScalarText(value string) string {
	var number json.Number
	if json.Unmarshal([]byte(value), &number) == nil {
		return number.String()
	}
	var text string
	if json.Unmarshal([]byte(value), &text) != nil {
		return ""
	}
	return text
}
