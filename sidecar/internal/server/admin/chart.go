package admin

import (
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"
)

// The history covers one hour, with HistorySize samples taken HistoryInterval apart.
const (
	HistorySize     = 240
	HistoryInterval = time.Hour / HistorySize
)

// Series is the history of one metric.
type Series struct {
	Title        string
	Latest, Peak string // formatted for display
	Values       []float64
}

// Series returns one time series per charted metric.
func (o *Overview) Series() []Series {
	newSeries := func(title string, format func(float64) string, value func(Sample) float64) Series {
		s := Series{Title: title, Latest: "–"}
		for _, sample := range o.History {
			s.Values = append(s.Values, value(sample))
		}
		if n := len(s.Values); n > 0 {
			s.Latest = format(s.Values[n-1])
			s.Peak = "peak " + format(slices.Max(s.Values))
		}
		return s
	}
	ms := func(v float64) string { return FormatMillis(int64(v + .5)) }
	return []Series{
		newSeries("Requests per second", FormatRate, func(s Sample) float64 { return s.Requests }),
		newSeries("Sessions", FormatRate, func(s Sample) float64 { return float64(s.Sessions) }),
		newSeries("Average lock hold time", ms, func(s Sample) float64 { return s.HeldMS }),
		newSeries("Average lock wait time", ms, func(s Sample) float64 { return s.WaitedMS }),
	}
}

// chartHeight is in SVG user units. The width is HistorySize.
const chartHeight = 60

// renderChart draws a right-aligned line chart. It is hidden from screen readers, which get the
// caption instead.
func renderChart(values []float64) template.HTML {
	var points strings.Builder
	first := HistorySize - len(values) + 1
	for i, v := range values {
		y := chartHeight - v/max(slices.Max(values), 1e-9)*(chartHeight-2)
		fmt.Fprintf(&points, "%d,%.1f ", first+i, y)
	}
	lines := ""
	if len(values) > 0 {
		lines = fmt.Sprintf(`<polygon class="area" points="%d,%d %s%d,%d"/><polyline class="curve" points="%s"/>`,
			first, chartHeight, points.String(), HistorySize, chartHeight, strings.TrimSpace(points.String()))
	}
	return template.HTML(fmt.Sprintf(`<svg viewBox="0 0 %d %d" preserveAspectRatio="none" aria-hidden="true">%s</svg>`,
		HistorySize, chartHeight, lines))
}

// renderBar draws a meter for a fraction between 0 and 1.
func renderBar(fraction float64) template.HTML {
	return template.HTML(fmt.Sprintf(`<svg viewBox="0 0 100 4" preserveAspectRatio="none"><rect class="track" width="100" height="4" rx="1"/>`+
		`<rect width="%.1f" height="4" rx="1"/></svg>`, 100*min(1, max(0, fraction))))
}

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

// FormatMillis formats a duration in milliseconds with a human-readable unit.
func FormatMillis(ms int64) string {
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
