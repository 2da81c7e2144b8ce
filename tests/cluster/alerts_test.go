package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// These tests cause outages, scrape the daemons once the outage has reached a steady state, and let
// promtool evaluate the shipped rules as if that state had lasted for outageMinutes.

// outageMinutes must exceed the longest "for" clause in alerts.yml.
const outageMinutes = 35

func TestAlerts_ServerFailures(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{servers: 5, agents: 1})
	agent := cl.agents[0]
	monitor := newAlertMonitor(cl)

	agent.MustCall("kv.set", "key", "k", "value", "v")
	agent.MustCall("cluster.verify")
	monitor.checkAlerts("a healthy cluster")

	cl.servers[4].Kill()
	for _, n := range cl.servers[:4] { // a failover can finish before the server counts as down
		n.AwaitMetric("coatcheck_cluster_members_alive", 4)
	}
	cl.awaitLeaderless(0, 0)
	monitor.checkAlerts("one server down", "Down", "MemberDown", "UnderReplicated")

	// Only the groups with replicas on both servers lose their quorum, so all nodes stay ready.
	cl.servers[3].Kill()
	cl.awaitLeaderless(1, numGroups/2-1)
	monitor.checkAlerts("two servers down", "Down", "MemberDown", "UnderReplicated", "NoLeader")

	cl.servers[3].start()
	cl.awaitLeaderless(0, 0)
	agent.callWithRetry("cluster.set_replicas", "replicas", 5)
	agent.awaitFullVoters(4)
	cl.awaitLeaderless(0, 0)
	monitor.checkAlerts("replicas assigned to a server that is down",
		"Down", "MemberDown", "UnderReplicated", "RebalancingStuck")
}

func TestAlerts_UnsupportedRedisCommand(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{})
	monitor := newAlertMonitor(cl)
	harness.DialRedis(t, cl.servers[0].Path("resp")).Do("SADD", "k", "v")
	monitor.checkAlerts("a single unsupported command", "UnsupportedRedisCommand")
}

func TestAlerts_PowerFailure(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 1})
	monitor := newAlertMonitor(cl)

	for _, n := range cl.servers {
		n.Kill()
	}
	cl.awaitLeaderless(numGroups, numGroups)
	monitor.checkAlerts("all servers down", "Down", "AgentWithoutServers", "NoLeader", "NodeNotReady")

	for _, n := range cl.servers[:2] {
		n.start()
	}
	cl.awaitLeaderless(0, 0)
	for _, n := range cl.servers[:2] {
		n.awaitReady()
	}
	monitor.checkAlerts("two servers back", "Down", "MemberDown", "UnderReplicated")
}

func TestAlerts_CorruptReplicas(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{})
	monitor := newAlertMonitor(cl)
	first, second := randomHex(), randomHex()
	cl.servers[0].MustCall("kv.set", "key", "first", "value", first)
	cl.servers[0].MustCall("kv.set", "key", "second", "value", second)
	cl.servers[0].MustCall("cluster.verify") // followers apply the writes before they respond

	const snapshotsMetric = "coatcheck_cluster_snapshots_installed_total"
	installed := cl.servers[1].Metric(snapshotsMetric)
	cl.servers[1].corruptMemory(first, 'x')
	cl.servers[0].MustCall("cluster.verify")
	cl.servers[1].awaitMetricAbove(snapshotsMetric, installed)
	cl.awaitSettled(cl.servers...)
	monitor.checkAlerts("one corrupt replica", "ChecksumMismatchRepaired")

	cl.servers[1].corruptMemory(second, 'x')
	cl.servers[2].corruptMemory(second, 'y')
	cl.servers[0].MustCall("cluster.verify")
	monitor.checkAlerts("three different replicas", "ChecksumMismatchUnresolved")
}

func TestAlerts_CertificateExpiring(t *testing.T) {
	check.Slow(t)
	check.RequireProgram(t, "openssl")
	t.Parallel()
	dir := harness.NewDir(t)
	run := func(script string) {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	steps := guideBlocks(t, "cluster.md", "Certificates", 6)
	run(steps[0])
	issueCertificate := func(n *node, days int) {
		run(strings.NewReplacer("web1", n.name, "3650", fmt.Sprint(days)).Replace(steps[1]))
	}
	cl := startCluster(t, config{servers: 1, agents: 1, beforeStart: func(n *node) {
		issueCertificate(n, 15)
		n.tls = fmt.Sprintf("tls_ca = '%s/ca.pem'\ntls_cert = '%[1]s/%[2]s.pem'\ntls_key = '%[1]s/%[2]s-key.pem'\n", dir, n)
	}})
	monitor := newAlertMonitor(cl)
	for _, n := range cl.nodes {
		issueCertificate(n, 13)
		n.MustCall("cluster.reload")
		issueCertificate(n, 15)
		monitor.checkAlerts(n.name+" before it loads a renewed certificate", "CertificateExpiring")
		n.MustCall("cluster.reload")
		monitor.previous = monitor.scrapeNodes() // the alert fires on a single sample
	}
	monitor.checkAlerts("renewed certificates")
}

// awaitLeaderless waits until all running nodes agree on a number of leaderless groups within the
// given range, and all other groups are led by a running server.
func (cl *cluster) awaitLeaderless(minGroups, maxGroups int) {
	cl.t.Helper()
	what := fmt.Sprintf("%d to %d groups are leaderless", minGroups, maxGroups)
	harness.Eventually(cl.t, waitTimeout, what, func() (bool, string) {
		var reported []int
		unled := numGroups
		for _, n := range cl.nodes {
			if !n.Running() {
				continue
			}
			m := n.TryMetrics()
			if m == nil {
				return false, n.Tail()
			}
			unled -= int(m[groupsLedMetric])
			reported = append(reported, int(m[leaderlessMetric]))
		}
		agreed := slices.Min(reported) == unled && slices.Max(reported) == unled
		return agreed && unled >= minGroups && unled <= maxGroups, fmt.Sprintf("%d are not led; nodes report %v", unled, reported)
	})
}

// awaitFullVoters waits until the given number of servers vote in every group.
func (n *node) awaitFullVoters(want int) {
	t := n.cluster.t
	t.Helper()
	harness.Eventually(t, waitTimeout, fmt.Sprint(want, " servers vote in every group"), func() (bool, string) {
		servers, _ := harness.Field(t, n.members(), "servers").([]any)
		full := 0
		for _, server := range servers {
			if toInt64(harness.Field(t, server, "voter_groups")) == numGroups {
				full++
			}
		}
		return full == want, fmt.Sprint(servers)
	})
}

// alertMonitor plays the role of Prometheus for a cluster.
type alertMonitor struct {
	cluster  *cluster
	promtool string
	rules    string             // contents of the rules file
	previous map[string]float64 // the last scrape, from which counters increase
}

func rulesPath() string { return filepath.Join(harness.Root, "docs/monitoring/alerts.yml") }

func newAlertMonitor(cl *cluster) *alertMonitor {
	cl.t.Helper()
	rules, err := os.ReadFile(rulesPath())
	harness.Must(cl.t, err)
	m := &alertMonitor{cluster: cl, promtool: check.RequireProgram(cl.t, "promtool"), rules: string(rules)}
	m.previous = m.scrapeNodes()
	return m
}

// scrapeNodes returns the samples of all nodes by series, with the labels and the series "up" that
// Prometheus adds. It omits the metrics that no rule mentions, which would only slow promtool down.
func (m *alertMonitor) scrapeNodes() map[string]float64 {
	samples := make(map[string]float64)
	for _, n := range m.cluster.nodes {
		target := fmt.Sprintf(`job="coatcheck",instance=%q`, n.name)
		metrics := n.TryMetrics()
		if metrics == nil {
			samples["up{"+target+"}"] = 0
			continue
		}
		samples["up{"+target+"}"] = 1
		for series, value := range metrics {
			name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
			if strings.HasSuffix(name, "_timestamp_seconds") {
				value -= float64(time.Now().Unix()) // promtool's clock starts at 0
			}
			if strings.Contains(m.rules, name) {
				samples[fmt.Sprintf("%s{%s,%s}", name, target, labels)] = value
			}
		}
	}
	return samples
}

// checkAlerts asserts that exactly the given alerts, named without the prefix "Coatcheck", fire at
// some point if the current state persists.
func (m *alertMonitor) checkAlerts(situation string, want ...string) {
	t := m.cluster.t
	t.Helper()
	type object = map[string]any

	current := m.scrapeNodes()
	var input []object
	for series, value := range current {
		if value == 0 && strings.Contains(series, "_total{") {
			continue // most series are unused counters, which would dominate promtool's run time
		}
		if strings.HasPrefix(series, "coatcheck_journal_fsync_seconds_sum") && !slices.Contains(want, "SlowFsync") {
			continue // the machine's disk is shared with other tests, and may really be slow
		}
		first := "_" // no sample
		if previous, ok := m.previous[series]; ok {
			first = fmt.Sprint(previous)
		}
		values := first + strings.Repeat(fmt.Sprint(" ", value), outageMinutes)
		input = append(input, object{"series": series, "values": values})
	}
	m.previous = current

	var expected []object
	for _, name := range want {
		expected = append(expected, object{"labels": fmt.Sprintf(`{alertname="Coatcheck%s"}`, name), "value": 1})
	}
	content, err := yaml.Marshal(object{
		"rule_files":          []string{rulesPath()},
		"evaluation_interval": "1m",
		"tests": []object{{
			"interval":     "1m",
			"input_series": input,
			"promql_expr_test": []object{{
				"expr":        `group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))`,
				"eval_time":   fmt.Sprint(outageMinutes, "m"),
				"exp_samples": expected,
			}},
		}},
	})
	harness.Must(t, err)
	file := filepath.Join(t.TempDir(), "test.yml")
	harness.Must(t, os.WriteFile(file, content, 0o600))
	if out, err := exec.Command(m.promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("wrong alerts for %s: %v\n%s", situation, err, out)
	}
}
