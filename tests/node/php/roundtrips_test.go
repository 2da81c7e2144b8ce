package php

import (
	"strings"
	"testing"
)

func TestLockedRequest_TakesTwoRoundTrips(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{workers: 1})
	v := s.visitor()
	v.get("count.php").MustBeOK(t)

	before := s.countCalls()
	v.get("count.php", "ini[session.use_strict_mode]=1").MustBeOK(t)
	if got := s.countCalls() - before; got != 2 {
		t.Errorf("a locked request made %v calls, want 2", got)
	}
}

// countCalls omits hello, which is pipelined with the first call of a connection.
func (s *site) countCalls() (calls float64) {
	for name, value := range s.TryMetrics() {
		if strings.HasPrefix(name, "coatcheck_requests_total{") && !strings.Contains(name, `"hello"`) {
			calls += value
		}
	}
	return calls
}
