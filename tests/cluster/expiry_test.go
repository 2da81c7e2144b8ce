package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestPausedNodeKeepsRenewedLocks pauses a node while short SET NX locks are renewed. When it
// resumes, it still believes that it leads its groups, and its locks look expired. The renewal
// records carry no value, so they cannot restore a lock that the node has dropped on its own.
func TestPausedNodeKeepsRenewedLocks(t *testing.T) {
	t.Parallel()
	const (
		lockCount = 10 * groups
		firstTTL  = 8 * time.Second // must outlast an election
	)
	g := form(t, plan{})
	paused, active := g.hosts[0], g.hosts[1]
	for i := range lockCount {
		active.insist("kv.setnx", "key", fmt.Sprint("lock", i), "value", "first",
			"ttl_ms", firstTTL.Milliseconds())
	}
	active.insist("kv.setnx", "key", "unrenewed", "value", "first",
		"ttl_ms", firstTTL.Milliseconds())

	paused.Pause(t)
	g.awaitPlaces(healing, g.but(paused)...)
	// On an overloaded machine a lock can expire before its renewal. That lock is really free.
	var renewed []string
	for i := lockCount - 1; i >= 0; i-- { // the newest have the most time left
		key := fmt.Sprint("lock", i)
		if active.insist("kv.expire_if_eq", "key", key, "value", "first",
			"ttl_ms", time.Hour.Milliseconds()) == true {
			renewed = append(renewed, key)
		}
	}
	if len(renewed) == 0 {
		t.Fatalf("no lock was renewed within %v", firstTTL)
	}
	harness.Eventually(t, healing, "the first TTL passes", func() (bool, string) {
		return active.insist("kv.get", "key", "unrenewed") == nil, "the unrenewed lock exists"
	})
	paused.Resume()
	g.awaitPlaces(healing, g.hosts...)

	// Stopping another node moves more groups to the resumed one.
	g.hosts[2].leave()
	stolen := 0
	for _, key := range renewed {
		if active.insist("kv.setnx", "key", key, "value", "second") == true {
			stolen++
		}
	}
	if stolen > 0 {
		t.Fatalf("%d of %d renewed locks got a second holder", stolen, len(renewed))
	}
	paused.AwaitMetric("coatcheck_values", float64(len(renewed)))
}

// TestRestartKeepsTouchedSessions restarts all nodes when the sessions in their snapshots look
// expired. The touches that extended them are in the log, which is applied only after an election.
func TestRestartKeepsTouchedSessions(t *testing.T) {
	t.Parallel()
	const (
		sessionCount = 100
		firstTTL     = 10 * time.Minute
	)
	g := form(t, plan{program: buildWithClockOffset(t), before: func(h *host) {
		h.Env = []string{"COATCHECK_JOURNAL_SNAPSHOT_AFTER=256KiB"}
	}})
	node := g.hosts[0]
	commit := func(id string, ttl time.Duration, params ...any) {
		fence := harness.Field(t, node.insist("session.open", "id", id, "token", "t"), "fence")
		node.insist("session.commit", append(params, "id", id, "token", "t", "fence", fence,
			"ttl_ms", ttl.Milliseconds(), "release", true)...)
	}
	for i := range sessionCount {
		commit(fmt.Sprint("session", i), firstTTL, "data", "user|i:1;")
	}
	// This session is never touched, and its size triggers a snapshot.
	commit("abandoned", firstTTL, "data", strings.Repeat("x", 256<<10))
	for _, h := range g.hosts {
		h.awaitAbove("coatcheck_journal_snapshot_seconds_count", 0)
	}
	for i := range sessionCount {
		commit(fmt.Sprint("session", i), 6*firstTTL, "touch", true)
	}

	for _, h := range g.hosts {
		h.Kill()
	}
	for _, h := range g.hosts {
		h.Env = []string{fmt.Sprint("CLOCK_OFFSET_MS=", (2 * firstTTL).Milliseconds())}
		h.start()
	}
	g.awaitPlaces(healing, g.hosts...)

	lost := 0
	for i := range sessionCount {
		if node.insist("session.exists", "id", fmt.Sprint("session", i)) != true {
			lost++
		}
	}
	if lost > 0 {
		t.Fatalf("%d of %d users were logged out", lost, sessionCount)
	}
	for _, h := range g.hosts { // every replica reclaims the abandoned session
		h.AwaitMetric("coatcheck_sessions", sessionCount)
	}
}
