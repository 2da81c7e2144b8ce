package cluster

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	executed, notExecuted, unknown prometheus.Counter // forwarded requests, by outcome
	requestRetries                 prometheus.Counter
	wakesSent, wakesDropped        prometheus.Counter

	backgroundCommits *prometheus.CounterVec // by backgroundOutcome
	backgroundPending prometheus.Gauge
}

// newMetrics creates the metrics of an Executor and registers them with r, unless it is nil.
func newMetrics(r prometheus.Registerer) *metrics {
	factory := promauto.With(r)
	forwarded := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_cluster_forwarded_requests_total",
		Help: "Requests forwarded to a leader, by outcome (executed, not_executed, unknown).",
	}, []string{"outcome"})
	wakes := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_cluster_wakeups_total",
		Help: "Wakeup notifications for waiters on other nodes, by outcome (sent, dropped).",
	}, []string{"outcome"})
	background := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_cluster_background_commits_total",
		Help: "Commits of unchanged sessions that need not wait for a quorum, by outcome (committed, rejected, failed, over_limit).",
	}, []string{"outcome"})
	for _, outcome := range []backgroundOutcome{outcomeCommitted, outcomeRejected, outcomeFailed, outcomeOverLimit} {
		background.WithLabelValues(string(outcome))
	}
	return &metrics{
		executed:    forwarded.WithLabelValues("executed"),
		notExecuted: forwarded.WithLabelValues("not_executed"),
		unknown:     forwarded.WithLabelValues("unknown"),
		requestRetries: factory.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_cluster_request_retries_total",
			Help: "Requests retried because they had not been executed, or were safe to repeat.",
		}),
		wakesSent:    wakes.WithLabelValues("sent"),
		wakesDropped: wakes.WithLabelValues("dropped"),

		backgroundCommits: background,
		backgroundPending: factory.NewGauge(prometheus.GaugeOpts{
			Name: "coatcheck_cluster_background_commits_pending",
			Help: "Commits of unchanged sessions that this node has acknowledged, and that no quorum has confirmed yet.",
		}),
	}
}

func (m *metrics) countBackground(outcome backgroundOutcome) {
	m.backgroundCommits.WithLabelValues(string(outcome)).Inc()
}
