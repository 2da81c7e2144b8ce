package display

import (
	"encoding/json"
	"testing"
)

func TestEscape_ShowsInvisibleCharacters(t *testing.T) {
	const text = "é\x1b[2J\u009b\u202e\xff\n\t"
	if got, want := Escape(text), `é\u001b[2J\u009b\u202e`+"\ufffd\n\t"; got != want {
		t.Errorf("Escape = %q, want %q", got, want)
	}
	if got, want := EscapeLine(text), `é\u001b[2J\u009b\u202e`+"\ufffd"+`\u000a\u0009`; got != want {
		t.Errorf("EscapeLine = %q, want %q", got, want)
	}
}

func TestEscape_KeepsTheMeaningOfJSON(t *testing.T) {
	const flagOfScotland = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
	var got string
	if err := json.Unmarshal([]byte(Escape(`"`+flagOfScotland+`"`)), &got); err != nil || got != flagOfScotland {
		t.Errorf("decoded %+q, %v; want %+q", got, err, flagOfScotland)
	}
}

func TestQuoteIfNeeded(t *testing.T) {
	for name, want := range map[string]string{
		`App\User`: `App\User`, "größe": "größe", "": `""`, "a b": `"a b"`, `"`: `"\""`, "a\x1b": `"a\x1b"`, "\xff": `"\xff"`,
	} {
		if got := QuoteIfNeeded(name); got != want {
			t.Errorf("QuoteIfNeeded(%q) = %s, want %s", name, got, want)
		}
	}
}
