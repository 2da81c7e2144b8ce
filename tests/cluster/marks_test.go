package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// A visit holds its lock for milliseconds, so a cluster could forget a lock and no visit would
// notice. Therefore the load also leaves marks during all faults.

// mark is a lock that is never released, or a session that is written once.
type mark struct {
	name string
	kind int // index in lockKinds, or sessionMark
}

const sessionMark = 2

// markUntil leaves marks through a host, and records the acknowledged ones.
func (c *load) markUntil(ctx context.Context, h *host, pause time.Duration) {
	for n := 0; ctx.Err() == nil; n++ {
		if m := (mark{randomHex(), n % (sessionMark + 1)}); m.leave(h) {
			c.marks[h.index] = append(c.marks[h.index], m)
		}
		c.meanwhile(pause)
	}
}

func (m mark) leave(h *host) (acknowledged bool) {
	if m.kind == sessionMark {
		_, err := h.Call("session.commit", "id", m.name, "data", "x", "ttl_ms", 3_600_000)
		return err == nil
	}
	granted, _ := lockKinds[m.kind].try(h, m.name, "first", time.Hour)
	return granted
}

// isLost reports whether the session is missing, or a second client gets the lock.
func (m mark) isLost(h *host) (lost bool) {
	harness.Eventually(h.team.t, patience, "a mark can be checked", func() (bool, string) {
		var err error
		if m.kind == sessionMark {
			var exists any
			exists, err = h.Call("session.exists", "id", m.name)
			lost = exists != true
		} else {
			lost, err = lockKinds[m.kind].try(h, m.name, "second", time.Hour)
		}
		return err == nil, fmt.Sprint(err)
	})
	return lost
}

// judgeMarks fails the test if a mark is lost. The clients must have stopped.
func (c *load) judgeMarks() {
	c.t.Helper()
	var all, lost [sessionMark + 1]int
	report := c.t.Logf
	for i, marks := range c.marks {
		for _, m := range marks {
			all[m.kind]++
			if m.isLost(c.team.hosts[i]) {
				lost[m.kind]++
				report = c.t.Errorf
			}
		}
	}
	if min(all[0], all[1], all[sessionMark]) == 0 {
		report = c.t.Errorf
	}
	report("marks lost: %d of %d setnx values, %d of %d locks, %d of %d sessions",
		lost[0], all[0], lost[1], all[1], lost[sessionMark], all[sessionMark])
}
