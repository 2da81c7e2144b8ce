package harness

// CountBackgroundCommits returns how many commits a node has acknowledged before a quorum had them, once
// all of them have one. Those of ended sessions do not count.
func (d *Daemon) CountBackgroundCommits() int {
	d.t.Helper()
	d.AwaitMetric("coatcheck_cluster_background_commits_pending", 0)
	return int(d.Metric(`coatcheck_cluster_background_commits_total{outcome="committed"}`))
}
