package cluster

import "github.com/prometheus/client_golang/prometheus"

// Metrics are the metrics of an Engine and its Executor.
type Metrics struct {
	elections, proposalRetries, divergences, snapshotsInstalled, replicaFailures, uncleanRecoveries prometheus.Counter

	executed, notExecuted, unknown prometheus.Counter // forwarded requests, by outcome
	requestRetries                 prometheus.Counter
	wakesSent, wakesDropped        prometheus.Counter

	commitLatency prometheus.Histogram
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		r.MustRegister(c)
		return c
	}
	outcomes := func(name, help string) func(outcome string) prometheus.Counter {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"outcome"})
		r.MustRegister(c)
		return func(outcome string) prometheus.Counter { return c.WithLabelValues(outcome) }
	}
	forwarded := outcomes("coatcheck_cluster_forwarded_requests_total",
		"Requests forwarded to a leader, by outcome (executed, not_executed, unknown).")
	wakes := outcomes("coatcheck_cluster_wakeups_total",
		"Wakeup notifications for waiters on other nodes, by outcome (sent, dropped).")
	m := &Metrics{
		elections: counter("coatcheck_cluster_elections_total", "Leader elections won by this node."),
		proposalRetries: counter("coatcheck_cluster_proposal_retries_total",
			"Raft proposals retried because of a leadership change."),
		divergences: counter("coatcheck_cluster_replicas_diverged_total",
			"Replicas rebuilt from a snapshot because they had applied uncommitted writes."),
		snapshotsInstalled: counter("coatcheck_cluster_snapshots_installed_total",
			"Replica snapshots received and installed by this node."),
		replicaFailures: counter("coatcheck_cluster_replica_failures_total",
			"Replicas stopped because of an error."),
		uncleanRecoveries: counter("coatcheck_cluster_unclean_recoveries_total",
			"Replicas that resumed after a quorum shut down uncleanly and may have lost the last second of writes."),
		executed: forwarded("executed"), notExecuted: forwarded("not_executed"), unknown: forwarded("unknown"),
		requestRetries: counter("coatcheck_cluster_request_retries_total",
			"Requests retried because they had not been executed or were idempotent."),
		wakesSent: wakes("sent"), wakesDropped: wakes("dropped"),
		commitLatency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "coatcheck_cluster_commit_seconds",
			Help:    "Time that responses waited for a quorum commit.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 3, 11), // up to 6 s
		}),
	}
	r.MustRegister(m.commitLatency)
	return m
}
