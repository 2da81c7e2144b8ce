package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Regular operations hold their locks for milliseconds, so they would rarely notice a lost lock.
// The workload therefore also writes long-lived canaries throughout every fault.

// canary is a lock that is never released, or a session that is written once.
type canary struct {
	name string
	kind int // index into lockKinds, or sessionCanary
}

const sessionCanary = 2

// writeCanaries writes canaries through a node until ctx is done, and returns the acknowledged
// ones.
func (w *workload) writeCanaries(ctx context.Context, n *node) (acknowledged []canary) {
	for ctx.Err() == nil {
		kind := (n.index + len(acknowledged)) % (sessionCanary + 1)
		if c := (canary{randomHex(), kind}); c.write(n) {
			acknowledged = append(acknowledged, c)
		}
		select {
		case <-ctx.Done():
		case <-time.After(w.maxPause()):
		}
	}
	return acknowledged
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
	for reader, host := range w.hosts {
		if !reader.Running() {
			reader = w.sessions[0].nodes[0]
		}
		for _, c := range host.canaries {
			all[c.kind]++
			if c.isLost(reader) {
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
