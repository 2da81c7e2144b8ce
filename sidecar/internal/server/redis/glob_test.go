package redis

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"
)

// tests/resp compares the patterns with those of Redis.

// backtrack defines match in the simplest way: it tries every length for every star.
func backtrack(pattern []byte, key string) bool {
	switch {
	case len(pattern) == 0:
		return key == ""
	case pattern[0] == '*':
		return backtrack(pattern[1:], key) || key != "" && backtrack(pattern, key[1:])
	case key == "":
		return false
	}
	set, width := element(pattern)
	return set[key[0]] && backtrack(pattern[width:], key[1:])
}

func TestMatchFindsWhatItsDefinitionFinds(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 4))
	some := func(of string, n int) (b []byte) {
		for range n {
			b = append(b, of[rnd.IntN(len(of))])
		}
		return b
	}
	matches := 0
	for range 50_000 {
		pattern, key := some("aab*?[]^-\\", rnd.IntN(9)), string(some("ab", rnd.IntN(8)))
		if rnd.IntN(10) == 0 { // more than one word
			pattern, key = append(bytes.Repeat([]byte("a"), 62), pattern...), strings.Repeat("a", 62)+key
		}
		want := backtrack(pattern, key)
		if got := newGlob(pattern).match(key); got != want {
			t.Fatalf("%q matches %q: %v", pattern, key, got)
		}
		if want {
			matches++
		}
	}
	if matches < 1_000 {
		t.Errorf("only %d match", matches)
	}
}

// TestAPatternTakesOneStepForEachByte: The time does not depend on the number of stars. backtrack
// would not finish here.
func TestAPatternTakesOneStepForEachByte(t *testing.T) {
	g := newGlob([]byte(strings.Repeat("*a", maxPattern/2-1) + "*b"))
	if g.match(strings.Repeat("a", maxKey)) || !g.match(strings.Repeat("a", maxKey-1)+"b") {
		t.Error("it matches what it should not, or not what it should")
	}
}

func TestLiteralPrefix(t *testing.T) {
	for pattern, want := range map[string]string{"": "", "*": "", "user:*": "user:", "a?": "a", "a[b]": "a", `a\*`: "a", "whole": "whole"} {
		if got := string(literalPrefix([]byte(pattern))); got != want {
			t.Errorf("of %q: %q, want %q", pattern, got, want)
		}
	}
}
