package admin

import (
	"fmt"
	"html/template"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// chartHeight is in SVG user units. The width is status.HistorySize.
const chartHeight = 60

// renderChart draws a right-aligned line chart. It is hidden from screen readers, which get the
// caption instead.
func renderChart(values []float64) template.HTML {
	var points strings.Builder
	first := status.HistorySize - len(values) + 1
	for i, v := range values {
		y := chartHeight - v/max(slices.Max(values), 1e-9)*(chartHeight-2)
		fmt.Fprintf(&points, "%d,%.1f ", first+i, y)
	}
	lines := ""
	if len(values) > 0 {
		lines = fmt.Sprintf(`<polygon class="area" points="%d,%d %s%d,%d"/><polyline class="curve" points="%s"/>`,
			first, chartHeight, points.String(), status.HistorySize, chartHeight, strings.TrimSpace(points.String()))
	}
	return template.HTML(fmt.Sprintf(`<svg viewBox="0 0 %d %d" preserveAspectRatio="none" aria-hidden="true">%s</svg>`,
		status.HistorySize, chartHeight, lines))
}

// renderBar draws a meter for a part of a total, with the percentage as its label.
func renderBar(part, total int64) template.HTML {
	percent := 100 * min(1, max(0, float64(part)/float64(max(1, total))))
	label := fmt.Sprintf("%.0f %%", percent)
	if part > 0 && percent < 1 {
		label = "&lt; 1 %"
	}
	return template.HTML(fmt.Sprintf(`<div><svg viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true">`+
		`<rect class="track" width="100" height="4" rx="1"/><rect width="%.1f" height="4" rx="1"/></svg><small>%s</small></div>`, percent, label))
}
