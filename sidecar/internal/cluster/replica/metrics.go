package replica

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	elections          prometheus.Counter
	proposalRetries    prometheus.Counter
	divergences        prometheus.Counter
	snapshotsInstalled prometheus.Counter
	replicaFailures    prometheus.Counter
	forcedRecoveries   prometheus.Counter
	verifications      *prometheus.CounterVec
	commitLatency      prometheus.Histogram

	invalidationWait    prometheus.Histogram
	readLeaseProbations prometheus.Counter
}

// newMetrics creates the metrics of an Engine and registers them with r, unless it is nil.
func newMetrics(r prometheus.Registerer) *metrics {
	factory := promauto.With(r)
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &metrics{
		elections: counter("coatcheck_cluster_elections_total", "Leader elections won by this server."),
		proposalRetries: counter("coatcheck_cluster_proposal_retries_total",
			"Raft proposals retried because of a leadership change."),
		divergences: counter("coatcheck_cluster_replicas_diverged_total",
			"Replicas rebuilt from a snapshot because they had applied uncommitted writes."),
		snapshotsInstalled: counter("coatcheck_cluster_snapshots_installed_total",
			"Replica snapshots received and installed by this server."),
		replicaFailures: counter("coatcheck_cluster_replica_failures_total",
			"Replicas stopped because of an error."),
		forcedRecoveries: counter("coatcheck_cluster_forced_recoveries_total",
			"Groups that resumed after an operator accepted the loss of data."),
		verifications: factory.NewCounterVec(prometheus.CounterOpts{
			Name: "coatcheck_cluster_verifications_total",
			Help: "Checksum comparisons of a group's replicas, by outcome (equal, incomplete, repaired, unresolved).",
		}, []string{"outcome"}),
		commitLatency: factory.NewHistogram(prometheus.HistogramOpts{
			Name:    "coatcheck_cluster_commit_seconds",
			Help:    "Time that responses waited for a quorum commit and for invalidations.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 3, 11), // up to 6 s
		}),
		invalidationWait: factory.NewHistogram(prometheus.HistogramOpts{
			Name:    "coatcheck_cluster_invalidation_wait_seconds",
			Help:    "Time that responses waited for nodes to invalidate their near caches.",
			Buckets: []float64{0.001, 0.005, 0.025, 0.1, 0.2, 0.4, 0.6},
		}),
		readLeaseProbations: counter("coatcheck_cluster_near_cache_probations_total",
			"Probations in which this server denied read leases to a node that had delayed writes."),
	}
	for verdict := VerdictEqual; verdict <= VerdictUnresolved; verdict++ {
		m.verifications.WithLabelValues(verdict.String()) // alerts need the initial zero
	}
	return m
}
