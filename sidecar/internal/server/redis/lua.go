package redis

import (
	"bytes"
	"slices"
	"strings"
)

// maxScriptBytes is the maximum size of a script to normalize. Known scripts are far shorter.
const maxScriptBytes = 4 << 10

// wordBytes are the bytes of names and numbers in Lua.
const wordBytes = "_0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

// normalizeLua returns the canonical form of a script: tokens separated by single spaces, without
// comments or semicolons, with double-quoted strings and lowercase redis.call command names.
// Scripts with the same canonical form are equivalent.
//
// It returns false for syntax that no known script uses: long strings and comments, escapes, and
// spaces or quotes inside strings.
func normalizeLua(text []byte) (normalized string, ok bool) {
	if len(text) > maxScriptBytes {
		return "", false
	}
	var tokens []string
	for {
		text = bytes.TrimLeft(text, " \t\r\n\v\f;")
		if len(text) == 0 {
			return strings.Join(tokens, " "), true
		}
		if bytes.HasPrefix(text, []byte("--")) && !bytes.HasPrefix(text, []byte("--[")) {
			_, text, _ = bytes.Cut(text, []byte{'\n'})
			continue
		}
		token, length := nextToken(text)
		if length == 0 {
			return "", false
		}
		if token[0] == '"' && slices.Equal(tokens[max(0, len(tokens)-4):], []string{"redis", ".", "call", "("}) {
			token = strings.ToLower(token)
		}
		tokens = append(tokens, token)
		text = text[length:]
	}
}

// nextToken returns the first token of text and the bytes consumed, or 0 for unsupported syntax.
func nextToken(text []byte) (token string, length int) {
	word := func(text []byte) string { return string(text[:len(text)-len(bytes.TrimLeft(text, wordBytes))]) }
	switch b := text[0]; {
	case b == '"' || b == '\'':
		token = word(text[1:])
		length = len(token) + 2
		if length > len(text) || text[length-1] != b {
			return "", 0
		}
		return `"` + token + `"`, length
	case bytes.HasPrefix(text, []byte("==")):
		return "==", 2
	case strings.IndexByte("().[]<>,", b) >= 0:
		return string(b), 1
	}
	token = word(text)
	return token, len(token)
}
