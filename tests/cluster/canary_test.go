package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// Regular operations hold their locks for milliseconds, so they would rarely notice a lost lock.
// The workload therefore also writes long-lived canaries throughout every fault.

// canary is a lock that is never released, or a session that is written once.
type canary struct {
	name string
	kind int // index into lockKinds, or sessionCanary
}

const sessionCanary = 2

// writeCanaries writes canaries through a node until ctx is done, and records the acknowledged
// ones.
func (w *workload) writeCanaries(ctx context.Context, n *node, interval time.Duration) {
	for seq := 0; ctx.Err() == nil; seq++ {
		if c := (canary{randomHex(), seq % (sessionCanary + 1)}); c.write(n) {
			w.canaries[n.index] = append(w.canaries[n.index], c)
		}
		w.runFor(interval)
	}
}

func (c canary) write(n *node) (acknowledged bool) {
	if c.kind == sessionCanary {
		_, err := n.Call("session.commit", "id", c.name, "data", "x", "ttl_ms", 3_600_000)
		return err == nil
	}
	granted, _ := lockKinds[c.kind].tryAcquire(n, c.name, "first", time.Hour)
	return granted
}

// isLost reports whether the session is missing, or a second client gets the lock.
func (c canary) isLost(n *node) (lost bool) {
	harness.Eventually(n.cluster.t, waitTimeout, "the canary is readable", func() (bool, string) {
		var err error
		if c.kind == sessionCanary {
			var exists any
			exists, err = n.Call("session.exists", "id", c.name)
			lost = exists != true
		} else {
			lost, err = lockKinds[c.kind].tryAcquire(n, c.name, "second", time.Hour)
		}
		return err == nil, fmt.Sprint(err)
	})
	return lost
}

// verifyCanaries fails the test if a canary was lost. The clients must have stopped.
func (w *workload) verifyCanaries() {
	w.t.Helper()
	var all, lost [sessionCanary + 1]int
	report := w.t.Logf
	for i, canaries := range w.canaries {
		for _, c := range canaries {
			all[c.kind]++
			if c.isLost(w.cluster.nodes[i]) {
				lost[c.kind]++
				report = w.t.Errorf
			}
		}
	}
	if min(all[0], all[1], all[sessionCanary]) == 0 {
		report = w.t.Errorf
	}
	report("canaries lost: %d of %d setnx values, %d of %d locks, %d of %d sessions",
		lost[0], all[0], lost[1], all[1], lost[sessionCanary], all[sessionCanary])
}
