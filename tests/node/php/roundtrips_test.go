package php

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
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

func TestReadAndClose_TakesOneRoundTripAndWritesNothing(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{workers: 1, daemon: dataSetting})
	v := s.visitor()
	v.get("count.php").MustBeOK(t)
	v.get("count.php").MustBeOK(t) // moves the session to the protected segment

	var timeout time.Duration
	if s.Differs("Idle servers") { // any one read may coincide with a record of Raft's
		timeout = harness.Timeout
	}
	harness.Eventually(t, timeout, "read_and_close writes nothing to the journal", func() (bool, string) {
		calls, journalBytes := s.countCalls(), s.countJournalBytes()
		require(t, journalBytes > 0, "%s is missing", journalBytesMetric)
		if got := v.readSession(t, "ini[session.use_strict_mode]=1"); got != `{"n":2}` {
			t.Errorf("read %s", got)
		}
		if got := s.countCalls() - calls; got != 1 {
			t.Errorf("read_and_close made %v calls, want 1", got)
		}
		written := s.countJournalBytes() - journalBytes
		return written == 0, fmt.Sprint(written, " bytes")
	})
}

func (s *site) countJournalBytes() (written float64) {
	for _, store := range s.Reporters() {
		written += store.Metric(journalBytesMetric)
	}
	return written
}

const journalBytesMetric = "coatcheck_journal_written_bytes_total"

func TestUnchangedSession_IsReleasedBeforeTheResponseEnds(t *testing.T) {
	forEachHandler(t, siteConfig{workers: 1, daemon: dataSetting}, func(t *testing.T, s scriptedSite) {
		v := s.login()
		s.run(v, "exit", "ini[session.gc_maxlifetime]=86400").MustBeOK(t)
		require(t, harness.Field(t, s.MustCall("server.status"), "locks") == int64(0), "the session is still locked")
		row := s.MustCall("server.sessions").([]any)[0]
		require(t, harness.Field(t, row, "ttl_ms").(int64) > 80_000_000, "the session was not refreshed: %v", row)

		// A request that did not wait for the suspended daemon would report no timeout.
		request := s.start(v, "pause,exit", "ini[coatcheck.timeout_ms]=1000", noLockWait)
		s.Pause(t)
		response := request.finish()
		s.Resume()
		response.MustWarn(t, "refresh")
	})
}
