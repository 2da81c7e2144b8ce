package redis

import (
	"bytes"
	"slices"
	"strings"
)

// maxScript is the longest script that is compared, in bytes. All known scripts are much shorter.
const maxScript = 4 << 10

// wordBytes are the bytes of names and numbers in Lua.
const wordBytes = "_0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

// normalLua returns a script's normal form. It consists of the script's tokens with one space
// between them. Comments and semicolons are left out, strings are in double quotes, and command
// names (the first argument of redis.call) are in lower case. Two scripts with the same normal form
// do the same.
//
// It returns false for syntax that no known script uses: long strings and comments, escapes, and
// spaces or quotes inside strings.
func normalLua(text []byte) (normal string, ok bool) {
	if len(text) > maxScript {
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
		tokens, text = append(tokens, token), text[length:]
	}
}

// nextToken returns the token at the beginning of text, and its length there. The length is 0 if no
// known script has such a token.
func nextToken(text []byte) (token string, length int) {
	word := func(text []byte) string { return string(text[:len(text)-len(bytes.TrimLeft(text, wordBytes))]) }
	switch b := text[0]; {
	case b == '"' || b == '\'':
		token = word(text[1:])
		if length = len(token) + 2; length > len(text) || text[length-1] != b {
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
