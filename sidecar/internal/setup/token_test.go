package setup

import (
	"errors"
	"reflect"
	"testing"
)

// Operators keep tokens in cloud-init, so later releases must read this one.
const storedToken = "coatcheck1UMAUSY3PMF2GG2DFMNVQFASKNZSXOIDTMVRXEZLUJJXWYZBAONSWG4TFOQBYETJRGAXDALRQFYYTUNZZGQ3U4W3GMQYDAOR2GJOTUNZZGQ3XD7NNFA"

var sampleToken = token{ClusterID: "coatcheck", Secrets: []string{"new secret", "old secret"}, Servers: []string{"10.0.0.1:7947", "[fd00::2]:7947"}}

func TestParseToken_AcceptsPastedLine(t *testing.T) {
	if got := sampleToken.encode(); got != storedToken {
		t.Fatalf("encode() = %s", got)
	}
	for _, text := range []string{
		storedToken, "  " + storedToken + " \r\n", "\ufeff" + storedToken[:80] + "\r\n\u00a0" + storedToken[80:],
		`"` + storedToken + `"`, "root@coatcheck1:~# coatcheck cluster token\n" + storedToken + "\nroot@coatcheck1:~# ",
	} {
		if got, err := parseToken(text); err != nil || !reflect.DeepEqual(got, sampleToken) {
			t.Errorf("parseToken(%q) = %+v, %v", text, got, err)
		}
	}
}

func TestParseToken_NamesTheProblem(t *testing.T) {
	cases := map[string]error{"": errEmptyToken, " \r\n": errEmptyToken, "sudo: a password is required": errNoToken, storedToken[5:]: errNoToken}
	for length := 1; length < len(storedToken); length++ {
		cases[storedToken[:length]] = errTruncatedToken
	}
	cases[storedToken[:40]+storedToken[48:]] = errTruncatedToken
	for text, want := range cases {
		if _, err := parseToken(text); !errors.Is(err, want) {
			t.Errorf("parseToken(%q) = %v, want %v", text, err, want)
		}
	}
}

func TestAreConsecutive(t *testing.T) {
	for other, want := range map[string]bool{"0.3.1": true, "0.4.0": true, "0.2.9": true, "0.5.0": false, "1.3.0": false, "next": false} {
		if got := areConsecutive("0.3.0", other); got != want {
			t.Errorf("areConsecutive(0.3.0, %s) = %v", other, got)
		}
	}
}
