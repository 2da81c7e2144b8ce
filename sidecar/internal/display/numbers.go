package display

import (
	"fmt"
	"time"
)

// FormatCount formats n with narrow spaces as thousands separators.
func FormatCount(n int) string {
	digits := fmt.Sprint(n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "\u202f" + digits[i:]
	}
	return digits
}

// FormatRate formats a rate, with one decimal place for small values.
func FormatRate(v float64) string {
	if v >= .05 && v < 10 {
		return fmt.Sprintf("%.1f", v)
	}
	return FormatCount(int(v + .5))
}

// FormatSize formats a byte count with a binary unit.
func FormatSize(n int64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	v, i := float64(n), 0
	for ; v >= 1000 && i < len(units)-1; i++ {
		v /= 1024
	}
	if i == 0 || v >= 10 {
		return fmt.Sprintf("%.0f %s", v, units[i])
	}
	return fmt.Sprintf("%.1f %s", v, units[i])
}

// FormatMillis is like FormatDuration, for the milliseconds of a response.
func FormatMillis(ms int64) string { return FormatDuration(time.Duration(ms) * time.Millisecond) }

// FormatDuration formats a duration with a human-readable unit.
func FormatDuration(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", int(d.Hours()))
	}
	return fmt.Sprintf("%d days", int(d.Hours()/24))
}
