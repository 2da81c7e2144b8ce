package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// checkResult holds the anomalies found in a history.
type checkResult struct {
	lost       int      // acknowledged writes that a later reader did not see
	violations []string // all other safety violations
}

// verify stops the clients and checks their histories against the final state.
func (w *workload) verify() {
	t := w.t
	t.Helper()
	w.stop()
	w.verifyCanaries()
	lost, total := 0, 0
	for _, s := range w.sessions {
		final := 0
		if !s.isSetNXLock {
			final = s.read(t)
		}
		r := s.verify(final)
		for _, violation := range r.violations {
			t.Errorf("session %s: %s", s.id[:6], violation)
		}
		lost += r.lost
		total += final
	}
	n := w.countOutcomes(0)
	t.Logf("operations: %s; sum of counters: %d; acknowledged writes lost: %d", formatOutcomes(n), total,
		lost)
	if lost > 0 {
		t.Errorf("%d acknowledged writes were lost", lost)
	}
	if n[stored] == 0 {
		t.Error("no write succeeded")
	}
}

// read returns the stored counter, retrying until the node responds.
func (s *session) read(t testing.TB) (n int) {
	t.Helper()
	harness.Eventually(t, waitTimeout, "the session can be read", func() (bool, string) {
		resp, err := s.nodes[0].Call("session.open", "id", s.id)
		if err != nil {
			return false, err.Error()
		}
		data := resp.(map[string]any)["data"]
		if s.viaPHP {
			data = strings.TrimSuffix(strings.TrimPrefix(fmt.Sprintf("%s", data), "n|i:"), ";")
		}
		n, err = parseCounter(data)
		return err == nil, fmt.Sprint(err)
	})
	return n
}

// verify checks the session's history against the final value of its counter.
func (s *session) verify(final int) (r checkResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.checkOutcomes(s.history)
	r.checkHolders(s.history)
	if s.isSetNXLock {
		return r
	}
	r.checkFencingTokens(s.history)
	r.checkWrites(s.history, final)
	return r
}

func (r *checkResult) fail(format string, args ...any) {
	r.violations = append(r.violations, fmt.Sprintf(format, args...))
}

func (r *checkResult) checkOutcomes(history []operation) {
	for _, op := range history {
		if op.outcome == unexpected {
			r.fail("unexpected response: %+v", op)
		}
	}
}

// wasGranted reports whether the operation acquired the lock.
func (op *operation) wasGranted() bool { return op.fencingToken > 0 }

// heldUntil returns a lower bound on when the operation stopped holding the lock: the earlier of
// its release request and the expiry of its first lease, which cannot have started before the
// invocation.
func (op *operation) heldUntil() time.Duration {
	until := op.invoked + lease
	if op.releasing > 0 {
		until = min(until, op.releasing)
	}
	return until
}

// checkHolders checks mutual exclusion.
func (r *checkResult) checkHolders(history []operation) {
	var held []operation
	for _, op := range history {
		if op.wasGranted() && op.heldUntil() > op.granted {
			held = append(held, op)
		}
	}
	slices.SortFunc(held, func(a, b operation) int { return cmp.Compare(a.granted, b.granted) })
	for i := 1; i < len(held); i++ {
		if a, b := &held[i-1], &held[i]; b.granted < a.heldUntil() {
			r.fail("overlapping lock holders: %+v and %+v", *a, *b)
		}
	}
}

// checkFencingTokens checks that a lock requested after an earlier grant gets a higher token.
func (r *checkResult) checkFencingTokens(history []operation) {
	byCall := slices.Clone(history)
	byCall = slices.DeleteFunc(byCall, func(op operation) bool { return !op.wasGranted() })
	byGrant := slices.Clone(byCall)
	slices.SortFunc(byCall, func(a, b operation) int { return cmp.Compare(a.invoked, b.invoked) })
	slices.SortFunc(byGrant, func(a, b operation) int { return cmp.Compare(a.granted, b.granted) })
	var last operation // the earlier grant with the highest fencing token
	next := 0
	for _, op := range byCall {
		for next < len(byGrant) && byGrant[next].granted < op.invoked {
			if byGrant[next].fencingToken > last.fencingToken {
				last = byGrant[next]
			}
			next++
		}
		if op.fencingToken <= last.fencingToken {
			r.fail("fencing token %d was granted after %d: %+v and %+v", op.fencingToken, last.fencingToken, op,
				last)
		}
	}
}

// checkWrites counts lost increments: the amount by which a later read, or the final value, is
// below an acknowledged write.
func (r *checkResult) checkWrites(history []operation, final int) {
	acked := slices.Clone(history)
	acked = slices.DeleteFunc(acked, func(op operation) bool { return op.outcome != stored })
	slices.SortFunc(acked, func(a, b operation) int { return cmp.Compare(a.fencingToken, b.fencingToken) })
	indeterminate := 0
	for _, op := range history {
		if op.outcome == unknownCommit {
			indeterminate++
		}
	}
	for i := 1; i < len(acked); i++ {
		if acked[i].fencingToken == acked[i-1].fencingToken {
			r.fail("two writes share a fencing token: %+v and %+v", acked[i-1], acked[i])
		}
		if regression := acked[i-1].wrote - acked[i].read; regression > 0 {
			r.lost += regression
		}
	}
	if len(acked) > 0 {
		r.lost += max(0, acked[len(acked)-1].wrote-final)
	}
	if final > len(acked)+indeterminate {
		r.fail("counter is %d after %d acknowledged and %d indeterminate writes", final, len(acked),
			indeterminate)
	}
	if final < len(acked)-r.lost {
		r.fail("counter is %d after %d acknowledged writes, of which only %d are known to be lost", final,
			len(acked), r.lost)
	}
}

// The fault tests are only meaningful if the checker detects invalid histories.
func TestHistoryChecker_DetectsViolations(t *testing.T) {
	const ms = time.Millisecond
	valid := []operation{
		{invoked: 0, granted: 1 * ms, releasing: 2 * ms, completed: 3 * ms, fencingToken: 1, read: 0, wrote: 1},
		{
			invoked: 1 * ms, granted: 4 * ms, releasing: 5 * ms, completed: 6 * ms, fencingToken: 2, read: 1,
			wrote: 2,
		},
	}
	for _, tc := range []struct {
		name       string
		corrupt    func(v []operation) (final int)
		violations string
		lost       int
	}{
		{"valid history", func([]operation) int { return 2 }, "", 0},
		{"two holders", func(v []operation) int {
			v[1].granted = 1500 * time.Microsecond
			return 2
		}, "overlapping lock holders", 0},
		{"non-monotonic fencing token", func(v []operation) int {
			v[1].invoked, v[0].fencingToken = 2*ms, 3
			v[0].read, v[0].wrote, v[1].wrote = 2, 3, 2
			return 3
		}, "was granted after", 0},
		{"stale read", func(v []operation) int {
			v[1].read, v[1].wrote = 0, 1
			return 1
		}, "", 1},
		{"lost final write", func([]operation) int { return 1 }, "", 1},
		{"phantom write", func([]operation) int { return 3 }, "counter is 3 after 2", 0},
	} {
		history := slices.Clone(valid)
		final := tc.corrupt(history)
		v := (&session{history: history}).verify(final)
		got := strings.Join(v.violations, "\n")
		if v.lost != tc.lost || tc.violations == "" && got != "" || !strings.Contains(got, tc.violations) {
			t.Errorf("%s: got %d lost writes and violations %q", tc.name, v.lost, got)
		}
	}
}
