package admin

import (
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"
)

// How many samples the last hour has, and their interval.
const (
	HistorySize     = 240
	HistoryInterval = time.Hour / HistorySize
)

// Series is one figure over the last hour.
type Series struct {
	Title     string
	Now, Most string // the newest and the highest value, as text
	Values    []float64
}

// Series returns the figures of the history.
func (o *Overview) Series() []Series {
	of := func(title string, show func(float64) string, pick func(Sample) float64) Series {
		s := Series{Title: title, Now: "–"}
		for _, sample := range o.History {
			s.Values = append(s.Values, pick(sample))
		}
		if n := len(s.Values); n > 0 {
			s.Now, s.Most = show(s.Values[n-1]), "at most "+show(slices.Max(s.Values))
		}
		return s
	}
	ms := func(v float64) string { return Span(int64(v + .5)) }
	return []Series{
		of("Requests a second", Rate, func(s Sample) float64 { return s.Requests }),
		of("Sessions", Rate, func(s Sample) float64 { return float64(s.Sessions) }),
		of("Time a lock is held, average", ms, func(s Sample) float64 { return s.HeldMS }),
		of("Wait for a lock, average", ms, func(s Sample) float64 { return s.WaitedMS }),
	}
}

// curveHeight is the height of a chart in its own units. Its width is HistorySize.
const curveHeight = 60

// curve draws values as a line that ends at the right edge. The figures beside it say the same in
// words, so screen readers skip it.
func curve(values []float64) template.HTML {
	var points strings.Builder
	first := HistorySize - len(values) + 1
	for i, v := range values {
		y := curveHeight - v/max(slices.Max(values), 1e-9)*(curveHeight-2)
		fmt.Fprintf(&points, "%d,%.1f ", first+i, y)
	}
	lines := ""
	if len(values) > 0 {
		lines = fmt.Sprintf(`<polygon class="area" points="%d,%d %s%d,%d"/><polyline class="curve" points="%s"/>`,
			first, curveHeight, points.String(), HistorySize, curveHeight, strings.TrimSpace(points.String()))
	}
	return template.HTML(fmt.Sprintf(`<svg viewBox="0 0 %d %d" preserveAspectRatio="none" aria-hidden="true">%s</svg>`,
		HistorySize, curveHeight, lines))
}

// bar draws a share from 0 to 1.
func bar(share float64) template.HTML {
	return template.HTML(fmt.Sprintf(`<svg viewBox="0 0 100 4" preserveAspectRatio="none"><rect class="track" width="100" height="4" rx="1"/>`+
		`<rect width="%.1f" height="4" rx="1"/></svg>`, 100*min(1, max(0, share))))
}

// Count writes a number with a space between thousands.
func Count(n int) string {
	digits := fmt.Sprint(n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "\u202f" + digits[i:]
	}
	return digits
}

// Rate writes a number of events a second.
func Rate(v float64) string {
	if v >= .05 && v < 10 {
		return fmt.Sprintf("%.1f", v)
	}
	return Count(int(v + .5))
}

// Size writes a number of bytes.
func Size(n int64) string {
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

// Span writes a number of milliseconds in the largest units that it fills.
func Span(ms int64) string {
	d := time.Duration(ms) * time.Millisecond
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", ms)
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
