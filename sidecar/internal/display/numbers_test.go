package display

import "testing"

func TestFormatting(t *testing.T) {
	for got, want := range map[string]string{
		FormatCount(0): "0", FormatCount(1234567): "1\u202f234\u202f567", FormatCount(999): "999",
		FormatSize(0): "0 B", FormatSize(999): "999 B", FormatSize(1536): "1.5 KiB", FormatSize(200 << 20): "200 MiB", FormatSize(1 << 30): "1.0 GiB",
		FormatMillis(5): "5 ms", FormatMillis(1500): "1.5 s", FormatMillis(90_000): "90 s", FormatMillis(600_000): "10 min", FormatMillis(10_800_000): "3 h", FormatMillis(864_000_000): "10 days",
		FormatRate(0): "0", FormatRate(1.25): "1.2", FormatRate(1234.5): "1\u202f235",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
