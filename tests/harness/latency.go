package harness

import (
	"testing"
	"time"
)

// MeasureFastest returns the shortest duration of several calls. Load on the machine delays only
// some of them, whereas a timeout or a backoff in the code under test delays all.
func MeasureFastest(call func()) time.Duration {
	const samples = 10
	fastest := Timeout
	for range samples {
		start := time.Now()
		call()
		fastest = min(fastest, time.Since(start))
	}
	return fastest
}

// RequireFasterThan asserts that MeasureFastest(call) is below limit.
func RequireFasterThan(t testing.TB, what string, limit time.Duration, call func()) {
	t.Helper()
	fastest := MeasureFastest(call)
	t.Logf("%s: %v", what, fastest)
	if fastest >= limit {
		t.Errorf("%s took at least %v, want less than %v", what, fastest, limit)
	}
}
