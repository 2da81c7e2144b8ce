//go:build soak

// Package soak runs an hour of paced PHP traffic whose data expires, and checks that no request
// fails, no update is lost, and the use of every resource levels off.
//
// SOAK_DURATION sets another duration. Below about 6 minutes, the test fails for lack of compactions.
package soak

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// The data stays far below the memory limit. A low limit makes the daemon collect garbage often,
// so that its heap and RSS follow the live memory closely.
const settings = `
memory.limit = '32MiB'
journal.snapshot_after = '1MiB'
`

// node is a daemon under observation.
type node struct {
	*harness.Daemon
	name       string
	storesData bool
	replicates bool
}

func TestSoak_Standalone(t *testing.T) {
	t.Parallel()
	harness.RequirePHP(t)
	daemon := harness.StartDaemon(t, harness.SocketGroupSetting()+"data = 'DIR/data'"+settings)
	soak(t, node{Daemon: daemon, name: "standalone", storesData: true})
}

func TestSoak_Cluster(t *testing.T) {
	t.Parallel()
	harness.RequirePHP(t)
	cluster := harness.StartCluster(t, settings+"cluster.verify_interval = '1m'")
	agent := cluster.StartAgent(harness.SocketGroupSetting() + "data = 'DIR/data'" + settings)
	var servers []node
	for i, name := range []string{"server1", "server2", "server3"} {
		servers = append(servers, node{Daemon: cluster.Servers[i], name: name, storesData: true, replicates: true})
	}
	soak(t, node{Daemon: agent, name: "agent"}, servers...)
}

// soak sends the traffic to front, and observes it and the servers behind it.
func soak(t *testing.T, front node, servers ...node) {
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("SOAK_DURATION"), "1h"))
	harness.Must(t, err)
	nodes := append([]node{front}, servers...)
	s := startSite(t, front.Daemon)
	s.leaveTombstones(t)

	stopTraffic := s.startTraffic(t)
	defer stopTraffic()
	history := observe(t, duration, nodes, s.longLived)
	stopTraffic()
	s.logTotals(t)
	s.checkLogs(t)
	for _, n := range nodes {
		n.checkHealth(t)
	}
	if t.Failed() {
		return
	}

	history.checkLevelsOff(t)
	if front.sumMetric(`coatcheck_near_cache_hits_total{reader="extension"`) == 0 {
		t.Error("the traffic has never hit the near cache")
	}
	tombstones := reusedIDs
	if duration < tombstoneLifetime {
		tombstones += initialTombstones
	}
	for _, n := range nodes {
		if n.storesData {
			n.checkCompactions(t)
		}
		n.awaitDrained(t, tombstones)
	}
}

// sumMetric returns the sum of the samples whose names and labels start with prefix.
func (n node) sumMetric(prefix string) (sum float64) {
	for name, value := range n.TryMetrics() {
		if strings.HasPrefix(name, prefix) {
			sum += value
		}
	}
	return sum
}

// checkHealth tolerates warnings, because a busy machine causes slow lock waits and elections.
func (n node) checkHealth(t *testing.T) {
	n.MustBeRunning()
	warnings := make(map[string]int)
	for line := range strings.Lines(n.Log()) {
		if strings.Contains(line, "level=ERROR") {
			t.Errorf("%s has logged an error: %s", n.name, line)
		}
		if _, rest, isWarning := strings.Cut(line, `level=WARN msg="`); isWarning {
			message, _, _ := strings.Cut(rest, `"`)
			warnings[message]++
		}
	}
	if len(warnings) > 0 {
		t.Logf("%s has logged warnings: %v", n.name, warnings)
	}
	for _, counter := range []string{
		"coatcheck_locks_lost_total",
		"coatcheck_session_writes_rejected_total",
		"coatcheck_session_overwrites_total",
		"coatcheck_sessions_evicted_total",
		"coatcheck_values_evicted_total",
		"coatcheck_journal_failures_total",
		"coatcheck_cluster_replica_failures_total",
		`coatcheck_cluster_verifications_total{outcome="repaired"}`,
		`coatcheck_cluster_verifications_total{outcome="unresolved"}`,
	} {
		if sum := n.sumMetric(counter); sum != 0 {
			t.Errorf("%s: %s is %v, want 0", n.name, counter, sum)
		}
	}
}

// checkCompactions shows that the traffic was enough to fill the disk and the memory, had the
// daemon not compacted its logs.
func (n node) checkCompactions(t *testing.T) {
	const (
		minCompactions = 3
		// No metric counts the compactions of the Raft logs. With this little data, each of the 32
		// groups retains less than 96 KiB.
		retainedRaftBytes = 32 * 96 * kib
	)
	snapshots := n.Metric("coatcheck_journal_snapshot_seconds_count")
	written := n.Metric("coatcheck_journal_written_bytes_total")
	t.Logf("%s has written %.0f MiB to its journal, and compacted it %.0f times", n.name, written/mib, snapshots)
	if snapshots < minCompactions {
		t.Errorf("%s has compacted its journal %.0f times, want at least %d", n.name, snapshots, minCompactions)
	}
	if n.replicates && written < minCompactions*retainedRaftBytes {
		t.Errorf("%s has written too little to compact its Raft logs %d times", n.name, minCompactions)
	}
}

// awaitDrained waits until the store holds nothing but the given number of tombstones. Labels and
// buckets have no count of their own, but are part of its size.
func (n node) awaitDrained(t *testing.T, tombstones int) {
	const maxTombstoneBytes = 320
	for _, gauge := range []string{
		"coatcheck_sessions", "coatcheck_values", "coatcheck_locks", "coatcheck_locks_bound", "coatcheck_lock_waiters",
		"coatcheck_memory_values_bytes", "coatcheck_memory_unevictable_bytes", "coatcheck_memory_labeled_sessions_bytes",
	} {
		n.AwaitMetric(gauge, 0)
	}
	var size float64
	maxSize := float64(tombstones * maxTombstoneBytes)
	what := fmt.Sprintf("the store of %s has at most %.0f bytes", n.name, maxSize)
	harness.Eventually(t, harness.Timeout, what, func() (bool, string) {
		size = n.Metric("coatcheck_memory_bytes") - n.sumMetric("coatcheck_near_cache_bytes")
		return size <= maxSize, fmt.Sprintf("%.0f bytes", size)
	})
	if n.storesData {
		t.Logf("%s has drained to %.0f KiB, with %d tombstones", n.name, size/kib, tombstones)
	}
}
