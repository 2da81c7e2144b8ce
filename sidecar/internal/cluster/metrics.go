package cluster

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	executed, notExecuted, unknown prometheus.Counter // forwarded requests, by outcome
	requestRetries                 prometheus.Counter
	wakesSent, wakesDropped        prometheus.Counter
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
	}
}
