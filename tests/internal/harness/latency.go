package harness

import (
	"net"
	"slices"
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

// ServeDelayed forwards the connections of a listener with a delay in each direction.
func ServeDelayed(t testing.TB, l net.Listener, delay time.Duration, dial func() (net.Conn, error)) {
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := dial()
			if err != nil {
				in.Close()
				continue
			}
			go forward(in, out, delay)
			go forward(out, in, delay)
		}
	}()
}

// forward copies data with a fixed delay until either connection closes.
func forward(from, to net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1<<12)
	go func() {
		defer to.Close()
		for c := range chunks {
			<-time.After(time.Until(c.due))
			if _, err := to.Write(c.data); err != nil {
				from.Close() // the rest is dropped
			}
		}
	}()
	defer close(chunks)
	b := make([]byte, 32<<10)
	for {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		chunks <- chunk{slices.Clone(b[:n]), time.Now().Add(delay)}
	}
}
