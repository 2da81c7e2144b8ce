package status

import (
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
)

// The history covers one hour, with HistorySize samples taken HistoryInterval apart.
const (
	HistorySize     = 240
	HistoryInterval = time.Hour / HistorySize
)

// Sample holds the metrics for one HistoryInterval.
type Sample struct {
	Sessions int     `json:"sessions"`
	Requests float64 `json:"requests"`  // per second
	WaitedMS float64 `json:"waited_ms"` // mean wait for a contended lock
	HeldMS   float64 `json:"held_ms"`   // mean lock hold time
}

// Series is the history of one metric.
type Series struct {
	Title        string
	Latest, Peak string // formatted for display
	Values       []float64
}

// Series returns one time series per charted metric.
func (d *Details) Series() []Series {
	newSeries := func(title string, format func(float64) string, value func(Sample) float64) Series {
		s := Series{Title: title, Latest: "–"}
		for _, sample := range d.History {
			s.Values = append(s.Values, value(sample))
		}
		if n := len(s.Values); n > 0 {
			s.Latest = format(s.Values[n-1])
			s.Peak = "peak " + format(slices.Max(s.Values))
		}
		return s
	}
	ms := func(v float64) string { return display.FormatMillis(int64(v + .5)) }
	return []Series{
		newSeries("Requests per second", display.FormatRate, func(s Sample) float64 { return s.Requests }),
		newSeries("Sessions", display.FormatRate, func(s Sample) float64 { return float64(s.Sessions) }),
		newSeries("Average lock hold time", ms, func(s Sample) float64 { return s.HeldMS }),
		newSeries("Average lock wait time", ms, func(s Sample) float64 { return s.WaitedMS }),
	}
}
