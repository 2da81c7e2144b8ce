package redis

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// errIncomplete is returned when the end of the command has not arrived yet.
var errIncomplete = errors.New("the command is not complete")

// protocolError is an error in the client's data, in the words of Redis.
type protocolError string

func (e protocolError) Error() string { return "Protocol error: " + string(e) }

// maxLine is the longest line, in bytes. A line is a header or an inline command.
const maxLine = 64 << 10

type readLimits struct {
	args int // arguments per command
	size int // bytes per command, with headers
}

// unknownLimits are the limits before authentication. Redis has the same ones.
var unknownLimits = readLimits{args: 10, size: 16 << 10}

// reader splits the received bytes into commands. It remembers its position, so it does not parse a
// command again when more bytes arrive. It allocates memory only for arguments that have arrived.
type reader struct {
	limits readLimits
	buf    []byte // received bytes; the current command begins at start
	start  int
	pos    int      // end of the parsed part
	wanted int      // number of arguments that have not been parsed
	bulk   int      // length of the current argument; -1: its header comes next
	ends   []span   // parsed arguments, relative to start
	args   [][]byte // built from ends when the command is complete
}

type span struct{ from, to int }

func newReader(limits readLimits) reader { return reader{limits: limits, bulk: -1} }

// next returns the arguments of the next command, at least one. They are valid until more data is
// read into the buffer.
func (r *reader) next() ([][]byte, error) {
	for {
		if r.pos == r.start {
			if err := r.begin(); err != nil {
				return nil, err
			}
		}
		for r.wanted > 0 {
			if err := r.argument(); err != nil {
				return nil, err
			}
		}
		if len(r.ends) > 0 {
			return r.finish(), nil
		}
		r.start = r.pos // an empty command
	}
}

// begin reads the number of arguments. A line without that number is an inline command.
func (r *reader) begin() error {
	if r.start == len(r.buf) {
		return errIncomplete
	}
	if r.buf[r.start] != '*' {
		return r.inline()
	}
	n, err := r.header("multibulk length", "too big mbulk count string")
	if err != nil {
		return err
	}
	if n > r.limits.args {
		return r.tooMany("multibulk length")
	}
	r.wanted = max(n, 0)
	return nil
}

// tooMany returns the error for a number above its limit. Redis uses different words before and
// after AUTH.
func (r *reader) tooMany(what string) error {
	if r.limits == unknownLimits {
		return protocolError("unauthenticated " + what)
	}
	return protocolError("invalid " + what)
}

// argument reads one argument with its header.
func (r *reader) argument() error {
	if r.bulk < 0 {
		if r.pos == len(r.buf) {
			return errIncomplete
		}
		if c := r.buf[r.pos]; c != '$' {
			return protocolError(fmt.Sprintf("expected '$', got '%c'", c))
		}
		n, err := r.header("bulk length", "too big bulk count string")
		if err != nil {
			return err
		}
		if n < 0 || n > r.limits.size {
			return r.tooMany("bulk length")
		}
		r.bulk = n
	}
	if r.pos-r.start+r.bulk > r.limits.size {
		return protocolError("the command is too large")
	}
	end := r.pos + r.bulk + 2
	if end > len(r.buf) {
		return errIncomplete
	}
	r.ends = append(r.ends, span{r.pos - r.start, r.pos - r.start + r.bulk})
	r.pos, r.bulk = end, -1
	r.wanted--
	return nil
}

// header reads the number in the line at pos, after the first byte.
func (r *reader) header(what, tooLong string) (int, error) {
	line, err := r.line(tooLong)
	if err != nil {
		return 0, err
	}
	n, ok := store.ParseInt(bytes.TrimSuffix(line[1:], []byte{'\r'}))
	if !ok || n > 1<<31-1 {
		return 0, protocolError("invalid " + what)
	}
	r.pos += len(line) + 1
	return int(max(n, -1)), nil
}

func (r *reader) line(tooLong string) ([]byte, error) {
	rest := r.buf[r.pos:]
	end := bytes.IndexByte(rest[:min(len(rest), maxLine)], '\n')
	switch {
	case end >= 0:
		return rest[:end], nil
	case len(rest) >= maxLine:
		return nil, protocolError(tooLong)
	}
	return nil, errIncomplete
}

func (r *reader) finish() [][]byte {
	r.args = r.args[:0]
	for _, s := range r.ends {
		r.args = append(r.args, r.buf[r.start+s.from:r.start+s.to:r.start+s.to])
	}
	r.ends = r.ends[:0]
	r.start = r.pos
	return r.args
}

// inline reads an inline command: a line of words, as a person types it.
func (r *reader) inline() error {
	line, err := r.line("too big inline request")
	if err != nil {
		return err
	}
	if len(line) > r.limits.size {
		return r.tooMany("bulk length")
	}
	from := r.pos - r.start
	r.pos += len(line) + 1
	words, ok := splitWords(line, from)
	if !ok {
		return protocolError("unbalanced quotes in request")
	}
	if len(words) > r.limits.args {
		return r.tooMany("multibulk length")
	}
	r.ends = append(r.ends, words...)
	return nil
}

// splitWords returns the positions of the words in a line. It removes quotes in place.
func splitWords(line []byte, from int) (words []span, ok bool) {
	for i := 0; i < len(line); {
		if isSpace(line[i]) {
			i++
			continue
		}
		length, used, ok := unquote(line[i:])
		if !ok {
			return nil, false
		}
		words = append(words, span{from + i, from + i + length})
		i += used
	}
	return words, true
}

func isSpace(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' || c == 0 }

// unquote removes the quotes from the first word of b, in place. It returns the length of the
// result and the number of bytes read.
func unquote(b []byte) (length, used int, ok bool) {
	quote := byte(0) // that is open
	for used < len(b) {
		c, n := b[used], 1
		switch {
		case quote == 0 && isSpace(c):
			return length, used, true
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
			used++
			continue
		case quote != 0 && c == quote: // the word must end here
			used++
			return length, used, used == len(b) || isSpace(b[used])
		case quote != 0:
			c, n = unescape(b[used:], quote)
		}
		b[length] = c
		length, used = length+1, used+n
	}
	return length, used, quote == 0
}

// escapes maps the letter after a backslash to its character, inside double quotes.
var escapes = map[byte]byte{'n': '\n', 'r': '\r', 't': '\t', 'b': '\b', 'a': '\a'}

// unescape returns the first character of b, inside quotes, and the number of bytes read.
func unescape(b []byte, quote byte) (c byte, used int) {
	if b[0] != '\\' || len(b) < 2 {
		return b[0], 1
	}
	if quote == '\'' {
		if b[1] == '\'' {
			return '\'', 2
		}
		return b[0], 1
	}
	if b[1] == 'x' && len(b) >= 4 {
		if n, err := strconv.ParseUint(string(b[2:4]), 16, 8); err == nil {
			return byte(n), 4
		}
	}
	if e, ok := escapes[b[1]]; ok {
		return e, 2
	}
	return b[1], 2
}

// used returns how many bytes of buf belong to commands that next has returned, and forgets buf.
// The caller sets buf again when more bytes have arrived: to the other bytes, and those.
func (r *reader) used() int {
	n := r.start
	r.pos -= n
	r.start, r.buf = 0, nil
	return n
}

// keptArguments is the largest number of arguments whose memory is kept between commands.
const keptArguments = 256

// forget drops the references to the arguments that next returned.
func (r *reader) forget() {
	if cap(r.args) > keptArguments {
		r.args = nil
	}
	clear(r.args[:cap(r.args)])
	if len(r.ends) == 0 && cap(r.ends) > keptArguments {
		r.ends = nil
	}
}

// extra returns the memory for the arguments outside of the buffer, in bytes. The part that a
// connection always keeps does not count. Short arguments use more memory here than in the buffer.
func (r *reader) extra() int {
	const span, arg = int(unsafe.Sizeof(span{})), int(unsafe.Sizeof([]byte{}))
	return max(0, cap(r.ends)-keptArguments)*span + max(0, cap(r.args)-keptArguments)*arg
}
