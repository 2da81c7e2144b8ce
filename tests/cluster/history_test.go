package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// verdict lists the errors in histories.
type verdict struct {
	lost  int      // acknowledged writes that a later reader did not see
	wrong []string // errors that are never allowed
}

// judge stops the clients, checks all their visits, and compares them with the stored data.
func (c *load) judge() {
	t := c.t
	t.Helper()
	c.leave()
	c.judgeMarks()
	lost, total := 0, 0
	for _, s := range c.sessions {
		final := 0
		if !s.isKey {
			final = s.read(t)
		}
		v := s.judge(final)
		for _, w := range v.wrong {
			t.Errorf("session %s: %s", s.id[:6], w)
		}
		lost += v.lost
		total += final
	}
	n := c.tally(0)
	t.Logf("visits: %s; %d counted in the end; %d acknowledged writes lost", tallied(n), total,
		lost)
	if lost > 0 {
		t.Errorf("%d acknowledged writes were lost", lost)
	}
	if n[stored] == 0 {
		t.Error("nothing was stored")
	}
}

// read returns the stored counter. It retries until the host answers.
func (s *session) read(t testing.TB) (n int) {
	t.Helper()
	harness.Eventually(t, patience, "the session can be read", func() (bool, string) {
		answer, err := s.hosts[0].Call("session.open", "id", s.id)
		if err != nil {
			return false, err.Error()
		}
		data := answer.(map[string]any)["data"]
		if s.byPHP {
			data = strings.TrimSuffix(strings.TrimPrefix(fmt.Sprintf("%s", data), "n|i:"), ";")
		}
		n, err = count(data)
		return err == nil, fmt.Sprint(err)
	})
	return n
}

// judge checks the visits of a session.
func (s *session) judge(final int) (v verdict) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.checkOutcomes(s.visits)
	v.checkHolders(s.visits)
	if s.isKey {
		return v
	}
	v.checkFences(s.visits)
	v.checkWrites(s.visits, final)
	return v
}

func (v *verdict) fail(format string, args ...any) {
	v.wrong = append(v.wrong, fmt.Sprintf(format, args...))
}

func (v *verdict) checkOutcomes(visits []visit) {
	for _, one := range visits {
		if one.what == odd {
			v.fail("an answer that is none: %+v", one)
		}
	}
}

// wasGranted reports whether the visit got the lock.
func (one *visit) wasGranted() bool { return one.fence > 0 }

// heldUntil returns the time until which the visit certainly held the lock: it had not asked for
// the release, and its first lease was not over. That lease began after the visit asked for the
// lock.
func (one *visit) heldUntil() time.Duration {
	until := one.called + lease
	if one.storing > 0 {
		until = min(until, one.storing)
	}
	return until
}

// checkHolders finds visits that held the lock at the same time.
func (v *verdict) checkHolders(visits []visit) {
	var held []visit
	for _, one := range visits {
		if one.wasGranted() && one.heldUntil() > one.granted {
			held = append(held, one)
		}
	}
	slices.SortFunc(held, func(a, b visit) int { return cmp.Compare(a.granted, b.granted) })
	for i := 1; i < len(held); i++ {
		if a, b := &held[i-1], &held[i]; b.granted < a.heldUntil() {
			v.fail("two held the lock: %+v and %+v", *a, *b)
		}
	}
}

// checkFences finds a lock that was requested after an earlier grant and got no higher fence.
func (v *verdict) checkFences(visits []visit) {
	byCall := slices.Clone(visits)
	byCall = slices.DeleteFunc(byCall, func(one visit) bool { return !one.wasGranted() })
	byGrant := slices.Clone(byCall)
	slices.SortFunc(byCall, func(a, b visit) int { return cmp.Compare(a.called, b.called) })
	slices.SortFunc(byGrant, func(a, b visit) int { return cmp.Compare(a.granted, b.granted) })
	var last visit // the earlier visit with the highest fence
	next := 0
	for _, one := range byCall {
		for next < len(byGrant) && byGrant[next].granted < one.called {
			if byGrant[next].fence > last.fence {
				last = byGrant[next]
			}
			next++
		}
		if one.fence <= last.fence {
			v.fail("fence %d was granted after fence %d: %+v and %+v", one.fence, last.fence, one,
				last)
		}
	}
}

// checkWrites finds acknowledged writes that are missing later. Each lost write also costs the
// counts of the visits that continued from an older value.
func (v *verdict) checkWrites(visits []visit, final int) {
	acked := slices.Clone(visits)
	acked = slices.DeleteFunc(acked, func(one visit) bool { return one.what != stored })
	slices.SortFunc(acked, func(a, b visit) int { return cmp.Compare(a.fence, b.fence) })
	open := 0
	for _, one := range visits {
		if one.what == unknownCommit {
			open++
		}
	}
	for i := 1; i < len(acked); i++ {
		if acked[i].fence == acked[i-1].fence {
			v.fail("two writes by one fence: %+v and %+v", acked[i-1], acked[i])
		}
		if back := acked[i-1].wrote - acked[i].read; back > 0 {
			v.lost += back
		}
	}
	if len(acked) > 0 {
		v.lost += max(0, acked[len(acked)-1].wrote-final)
	}
	if final > len(acked)+open {
		v.fail("%d is stored, of %d acknowledged writes and %d unknown ones", final, len(acked),
			open)
	}
	if final < len(acked)-v.lost {
		v.fail("%d is stored, of %d acknowledged writes, and only %d are seen to be lost", final,
			len(acked), v.lost)
	}
}

// TestTheJudgeSeesWhatIsWrong: if the judge did not find errors, the histories would prove nothing.
func TestTheJudgeSeesWhatIsWrong(t *testing.T) {
	const ms = time.Millisecond
	good := []visit{
		{called: 0, granted: 1 * ms, storing: 2 * ms, over: 3 * ms, fence: 1, read: 0, wrote: 1},
		{
			called: 1 * ms, granted: 4 * ms, storing: 5 * ms, over: 6 * ms, fence: 2, read: 1,
			wrote: 2,
		},
	}
	for _, c := range []struct {
		what  string
		spoil func(v []visit) (final int)
		wrong string
		lost  int
	}{
		{"nothing", func([]visit) int { return 2 }, "", 0},
		{"two holders", func(v []visit) int {
			v[1].granted = 1500 * time.Microsecond
			return 2
		}, "two held the lock", 0},
		{"a fence that does not grow", func(v []visit) int {
			v[1].called, v[0].fence = 2*ms, 3
			v[0].read, v[0].wrote, v[1].wrote = 2, 3, 2
			return 3
		}, "was granted after", 0},
		{"a write that the next did not read", func(v []visit) int {
			v[1].read, v[1].wrote = 0, 1
			return 1
		}, "", 1},
		{"a write that is not there", func([]visit) int { return 1 }, "", 1},
		{"more than was written", func([]visit) int { return 3 }, "is stored, of 2", 0},
	} {
		visits := slices.Clone(good)
		final := c.spoil(visits)
		v := (&session{visits: visits}).judge(final)
		said := strings.Join(v.wrong, "\n")
		if v.lost != c.lost || c.wrong == "" && said != "" || !strings.Contains(said, c.wrong) {
			t.Errorf("%s: %d lost, and: %s", c.what, v.lost, said)
		}
	}
}
