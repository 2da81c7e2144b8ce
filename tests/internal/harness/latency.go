package harness

import (
	"net"
	"slices"
	"testing"
	"time"
)

// RequireDelayBelow asserts that the fastest of several calls takes less than limit longer than the
// fastest call of control. The two alternate, so that load on the machine delays both, whereas a timeout
// or a backoff in the code under test delays only call.
func RequireDelayBelow(t testing.TB, what string, limit time.Duration, control, call func()) {
	t.Helper()
	const samples = 10
	fastestControl, fastestCall := Timeout, Timeout
	for range samples {
		fastestControl = min(fastestControl, measure(control))
		fastestCall = min(fastestCall, measure(call))
	}
	t.Logf("%s: %v (control: %v)", what, fastestCall, fastestControl)
	if fastestCall >= fastestControl+limit {
		t.Errorf("%s took at least %v, want less than %v", what, fastestCall, fastestControl+limit)
	}
}

// RequireFasterThan asserts that the fastest of several calls takes less than limit. It suits calls
// that need little CPU time.
func RequireFasterThan(t testing.TB, what string, limit time.Duration, call func()) {
	t.Helper()
	RequireDelayBelow(t, what, limit, func() {}, call)
}

func measure(call func()) time.Duration {
	start := time.Now()
	call()
	return time.Since(start)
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
