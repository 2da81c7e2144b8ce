package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// TestPausedNode_KeepsRenewedLocks pauses a node while short SET NX locks are renewed. When it
// resumes, it still believes that it leads its groups, and its locks look expired. The renewal
// records carry no value, so they cannot restore a lock that the node has dropped on its own.
func TestPausedNode_KeepsRenewedLocks(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const (
		lockCount = 10 * numGroups
		firstTTL  = 8 * time.Second // must outlast an election
	)
	cl := startCluster(t, config{})
	paused, active := cl.nodes[0], cl.nodes[1]
	for i := range lockCount {
		active.callWithRetry("kv.setnx", "key", fmt.Sprint("lock", i), "value", "first",
			"ttl_ms", firstTTL.Milliseconds())
	}
	active.callWithRetry("kv.setnx", "key", "unrenewed", "value", "first",
		"ttl_ms", firstTTL.Milliseconds())

	paused.Pause(t)
	cl.awaitBalanced(recoveryTimeout, cl.nodesExcept(paused)...)
	// On an overloaded machine a lock can expire before its renewal. That lock is really free.
	var renewed []string
	for i := lockCount - 1; i >= 0; i-- { // the newest have the most time left
		key := fmt.Sprint("lock", i)
		if active.callWithRetry("kv.expire_if_eq", "key", key, "value", "first",
			"ttl_ms", time.Hour.Milliseconds()) == true {
			renewed = append(renewed, key)
		}
	}
	if len(renewed) == 0 {
		t.Fatalf("no lock was renewed within %v", firstTTL)
	}
	harness.Eventually(t, recoveryTimeout, "the initial TTL expires", func() (bool, string) {
		return active.callWithRetry("kv.get", "key", "unrenewed") == nil, "the unrenewed lock exists"
	})
	paused.Resume()
	cl.awaitBalanced(recoveryTimeout, cl.nodes...)

	// Stopping another node moves more groups to the resumed one.
	cl.nodes[2].mustStop()
	stolen := 0
	for _, key := range renewed {
		if active.callWithRetry("kv.setnx", "key", key, "value", "second") == true {
			stolen++
		}
	}
	if stolen > 0 {
		t.Fatalf("%d of %d renewed locks got a second holder", stolen, len(renewed))
	}
	paused.AwaitMetric("coatcheck_values", float64(len(renewed)))
}

// TestRestart_KeepsTouchedSessions restarts all nodes when the sessions in their snapshots look
// expired. The touches that extended them are in the log, which is applied only after an election.
func TestRestart_KeepsTouchedSessions(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const (
		sessionCount = 100
		firstTTL     = 10 * time.Minute
	)
	cl := startCluster(t, config{program: buildWithClockOffset(t), beforeStart: func(n *node) {
		n.Env = []string{"COATCHECK_JOURNAL_SNAPSHOT_AFTER=256KiB"}
	}})
	node := cl.nodes[0]
	commit := func(id string, ttl time.Duration, params ...any) {
		fencingToken := harness.Field(t, node.callWithRetry("session.open", "id", id, "token", "t"), "fencing_token")
		node.callWithRetry("session.commit", append(params, "id", id, "token", "t", "fencing_token", fencingToken,
			"ttl_ms", ttl.Milliseconds(), "release", true)...)
	}
	for i := range sessionCount {
		commit(fmt.Sprint("session", i), firstTTL, "data", "user|i:1;")
	}
	// This session is never touched, and its size triggers a snapshot.
	commit("abandoned", firstTTL, "data", strings.Repeat("x", 256<<10))
	for _, n := range cl.nodes {
		n.awaitMetricAbove("coatcheck_journal_snapshot_seconds_count", 0)
	}
	for i := range sessionCount {
		commit(fmt.Sprint("session", i), 6*firstTTL, "touch", true)
	}

	for _, n := range cl.nodes {
		n.Kill()
	}
	for _, n := range cl.nodes {
		n.Env = []string{fmt.Sprint("CLOCK_OFFSET_MS=", (2 * firstTTL).Milliseconds())}
		n.start()
	}
	cl.awaitBalanced(recoveryTimeout, cl.nodes...)

	lost := 0
	for i := range sessionCount {
		if node.callWithRetry("session.exists", "id", fmt.Sprint("session", i)) != true {
			lost++
		}
	}
	if lost > 0 {
		t.Fatalf("%d of %d users were logged out", lost, sessionCount)
	}
	for _, n := range cl.nodes { // every replica reclaims the abandoned session
		n.AwaitMetric("coatcheck_sessions", sessionCount)
	}
}
