package redis

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var testLimits = readLimits{args: 100, size: 64 << 10}

// readAll parses the input in chunks and returns the commands and the final error.
func readAll(in []byte, limits readLimits, chunkSize func(remaining int) int) (commands [][]string, err error) {
	r := newReader(limits)
	var received []byte
	for {
		args, err := r.next()
		switch {
		case errors.Is(err, errIncomplete) && len(in) > 0:
			n := chunkSize(len(in))
			received = append(received[r.consume():], in[:n]...)
			r.buf, in = received, in[n:]
		case errors.Is(err, errLargeCommand):
			commands = append(commands, []string{fmt.Sprintf("skipped %.10s", args[0])})
		case err != nil:
			return commands, err
		default:
			var words []string
			for _, arg := range args {
				words = append(words, string(arg))
			}
			commands = append(commands, words)
		}
	}
}

func singleChunk(remaining int) int { return remaining }

func TestReader(t *testing.T) {
	for _, c := range []struct {
		name, in string
		want     [][]string
		err      string // empty means errIncomplete
	}{
		{"single command", "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", [][]string{{"GET", "k"}}, ""},
		{"two commands", "*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nPING\r\n", [][]string{{"PING"}, {"PING"}}, ""},
		{"empty argument", "*2\r\n$1\r\na\r\n$0\r\n\r\n", [][]string{{"a", ""}}, ""},
		{"binary data", "*1\r\n$6\r\n\x00\r\n$*\xff\r\n", [][]string{{"\x00\r\n$*\xff"}}, ""},
		{"empty commands", "*0\r\n*-1\r\n\r\n\n   \r\n*1\r\n$1\r\nx\r\n", [][]string{{"x"}}, ""},
		{"inline commands", "SET k v\r\nget  k \n", [][]string{{"SET", "k", "v"}, {"get", "k"}}, ""},
		{"quoted inline arguments", `a "b c" 'd e' "\x41\n\t\\\"" 'it\'s' ""` + "\n", [][]string{{"a", "b c", "d e", "A\n\t\\\"", "it's", ""}}, ""},
		{"unterminated quote", "a \"b\n", nil, "unbalanced quotes"},
		{"text after closing quote", "a \"b\"c\n", nil, "unbalanced quotes"},
		{"partial command", "*2\r\n$3\r\nGET\r\n$1\r\n", nil, ""},
		{"non-numeric count", "*x\r\n", nil, "invalid multibulk length"},
		{"non-numeric length", "*1\r\n$x\r\n", nil, "invalid bulk length"},
		{"negative length", "*1\r\n$-1\r\n", nil, "invalid bulk length"},
		{"missing bulk header", "*1\r\nGET\r\n", nil, "expected '$', got 'G'"},
		{"too many arguments", encode(slices.Repeat([]string{"x"}, 101)...) + "PING\n", [][]string{{"skipped x"}, {"PING"}}, ""},
		{"too many inline arguments", strings.Repeat("x ", 101) + "\nPING\n", [][]string{{"skipped x"}, {"PING"}}, ""},
		{"malformed skipped command", "*101\r\n$1\r\nx\r\n$0\r\n\r\nPING\n", [][]string{{"skipped x"}}, "expected '$'"},
		{"count overflows int32", "*9223372036854775807\r\n", nil, "invalid multibulk length"},
		{"count overflows int64", "*99999999999999999999\r\n", nil, "invalid multibulk length"},
		{"oversized name", encode(strings.Repeat("x", 65537)) + "PING\n", [][]string{{"skipped "}, {"PING"}}, ""},
		{"oversized command", encode("SET", strings.Repeat("k", 40000), strings.Repeat("QUIT\n", 8000), "NX") + "PING\n", [][]string{{"skipped SET"}, {"PING"}}, ""},
		{"oversized multibulk header", "*" + strings.Repeat("1", maxLine), nil, "too big mbulk count"},
		{"oversized bulk header", "*1\r\n$" + strings.Repeat("1", maxLine), nil, "too big bulk count"},
		{"oversized inline command", strings.Repeat("x", maxLine), nil, "too big inline request"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, chunkSize := range []func(int) int{singleChunk, func(int) int { return 1 }, func(remaining int) int { return min(remaining, 7) }} {
				got, err := readAll([]byte(c.in), testLimits, chunkSize)
				if !reflect.DeepEqual(got, c.want) {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if c.err == "" && !errors.Is(err, errIncomplete) || !strings.Contains(err.Error(), c.err) {
					t.Errorf("error = %v, want %q", err, c.err)
				}
			}
		})
	}
}

func TestReader_EnforcesUnauthenticatedLimits(t *testing.T) {
	for in, want := range map[string]string{
		"*11\r\n":          "unauthenticated multibulk length",
		"*1\r\n$16385\r\n": "unauthenticated bulk length",
		encode("AUTH", strings.Repeat("u", 9000), strings.Repeat("p", 9000)): "unauthenticated bulk length",
	} {
		if _, err := readAll([]byte(in), unauthenticatedLimits, singleChunk); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", in, err, want)
		}
	}
}

func TestReader_DoesNotPreallocateDeclaredLengths(t *testing.T) {
	limits := readLimits{args: 1 << 30, size: 1 << 30}
	for _, in := range []string{"*1000000000\r\n", "*1\r\n$1000000000\r\n", "*1000000000\r\n$1000000000\r\nx"} {
		r := newReader(limits)
		r.buf = append(r.buf, in...)
		before := cap(r.buf)
		for range 100 {
			if _, err := r.next(); !errors.Is(err, errIncomplete) {
				t.Fatalf("%q: %v", in, err)
			}
		}
		if cap(r.buf) != before || cap(r.spans) > 1 {
			t.Errorf("%q: capacity grew to %d bytes and %d arguments", in, cap(r.buf), cap(r.spans))
		}
	}
}

func TestReader_ParsesIncrementally(t *testing.T) {
	const args = 10_000
	in := []byte(fmt.Sprintf("*%d\r\n%s", args, strings.Repeat("$1\r\nx\r\n", args)))
	r := newReader(readLimits{args: args, size: len(in)})
	for i := range in {
		r.buf = in[:i+1]
		before := len(r.spans)
		got, err := r.next()
		if err == nil {
			if i != len(in)-1 || len(got) != args {
				t.Fatalf("completed at byte %d with %d arguments", i, len(got))
			}
			return
		}
		if len(r.spans) < before || len(r.spans) > before+1 {
			t.Fatalf("byte %d: %d parsed arguments, previously %d", i, len(r.spans), before)
		}
	}
	t.Fatal("command never completed")
}

func FuzzReader(f *testing.F) {
	for _, seed := range []string{
		"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", "PING\r\n", "*1\r\n$-1\r\n", "a \"b\\x41\" 'c'\n", "*3\r\n$0\r\n\r\n", "*0\r\n*1\r\n$1\r\nx\r\n",
	} {
		f.Add([]byte(seed), uint8(3))
	}
	f.Fuzz(func(t *testing.T, in []byte, chunkSize uint8) {
		checkReader(t, in, int(chunkSize)+1)
	})
}

// checkReader verifies that parsing respects the limits and is independent of chunk boundaries.
func checkReader(t *testing.T, in []byte, chunkSize int) {
	limits := readLimits{args: 20, size: 1 << 10}
	unchunked, errUnchunked := readAll(bytes.Clone(in), limits, singleChunk)
	chunked, errChunked := readAll(bytes.Clone(in), limits, func(remaining int) int { return min(remaining, chunkSize) })
	if !reflect.DeepEqual(unchunked, chunked) || errUnchunked.Error() != errChunked.Error() {
		t.Fatalf("%q: unchunked = %q (%v), in %d-byte chunks = %q (%v)", in, unchunked, errUnchunked, chunkSize, chunked, errChunked)
	}
	for _, command := range unchunked {
		if len(command) == 0 || len(command) > limits.args || len(strings.Join(command, "")) > limits.size {
			t.Fatalf("%q: command %q exceeds the limits", in, command)
		}
	}
}

// Inputs are assembled from protocol fragments so that they get past the first header.
func TestReader_RandomInput(t *testing.T) {
	n, seed := 200_000, rand.Uint64()
	if testing.Short() {
		n = 50_000
	}
	t.Logf("seed %d", seed)
	g := rand.New(rand.NewPCG(seed, 0))
	alphabet := []string{"*", "$", "\r\n", "\n", "1", "2", "3", "9", "-", "x", "\"", "'", "\\", " ", "\x00", "\xff", "*2\r\n", "$1\r\nx\r\n", "$3\r\nGET\r\n", "99999999999"}
	for range n {
		var in []byte
		for range g.IntN(12) {
			in = append(in, alphabet[g.IntN(len(alphabet))]...)
		}
		checkReader(t, in, 1+g.IntN(9))
	}
}
