package gate

import "github.com/prometheus/client_golang/prometheus"

// Metrics holds the counters of a Gate.
type Metrics struct {
	noSession, admitted, canceled, timedOut, queueFull, failedOpen prometheus.Counter

	claims, invalidClaims, expiredTickets prometheus.Counter

	wait prometheus.Histogram
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_gate_requests_total",
		Help: "Admission requests from web servers, by outcome.",
	}, []string{"outcome"})
	claims := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_gate_claims_total",
		Help: "Ticket claims from PHP, by outcome.",
	}, []string{"outcome"})
	m := &Metrics{
		noSession:     requests.WithLabelValues("no_session"),
		admitted:      requests.WithLabelValues("admitted"),
		canceled:      requests.WithLabelValues("canceled"),
		timedOut:      requests.WithLabelValues("timeout"),
		queueFull:     requests.WithLabelValues("queue_full"),
		failedOpen:    requests.WithLabelValues("failed_open"),
		claims:        claims.WithLabelValues("ok"),
		invalidClaims: claims.WithLabelValues("invalid"),
		expiredTickets: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_gate_expired_tickets_total",
			Help: "Tickets that PHP did not claim within gate.claim_timeout.",
		}),
		wait: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "coatcheck_gate_wait_seconds",
			Help:    "Time that queued requests spent at the gate.",
			Buckets: []float64{.001, .005, .01, .05, .1, .5, 1, 2.5, 5, 10, 30, 60},
		}),
	}
	r.MustRegister(requests, claims, m.expiredTickets, m.wait)
	return m
}
