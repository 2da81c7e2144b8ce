package native

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Metrics holds the Prometheus collectors shared by all Servers of a daemon.
type Metrics struct {
	requests            []map[wire.Code]prometheus.Counter // by method and error code; the empty code is "ok"
	sessions            *session.Metrics
	malformed           prometheus.Counter
	rejectedConnections prometheus.Counter
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_requests_total", Help: "Client protocol requests, by method and outcome (ok or the error code).",
	}, []string{"method", "outcome"})
	m := &Metrics{
		requests: make([]map[wire.Code]prometheus.Counter, len(handlers)),
		sessions: session.NewMetrics(r),
		malformed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_connections_malformed_total", Help: "Client connections closed because of a protocol violation.",
		}),
		rejectedConnections: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_connections_rejected_total", Help: "Connections rejected because limits.connections was reached.",
		}),
	}
	r.MustRegister(requests, m.malformed, m.rejectedConnections)
	for method := range m.requests {
		byCode := map[wire.Code]prometheus.Counter{"": requests.WithLabelValues(wire.Method(method).String(), "ok")}
		for _, code := range wire.Codes {
			byCode[code] = requests.WithLabelValues(wire.Method(method).String(), string(code))
		}
		m.requests[method] = byCode
	}
	return m
}

func (m *Metrics) countRequest(method wire.Method, err error) {
	if err == nil {
		m.requests[method][""].Inc()
		return
	}
	m.requests[method][toWireError(err).Code].Inc()
}
