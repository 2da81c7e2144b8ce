package app

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// collector collects metrics that are read when a monitor asks. It gives send the name, the help,
// the value, and names and values of labels in turn. A name that ends in _total is a counter.
type collector func(send func(name, help string, value int64, labels ...string))

// Describe says nothing: the metrics are known when they are collected.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	c(func(name, help string, value int64, labels ...string) {
		var names, values []string
		for i := 0; i < len(labels); i += 2 {
			names, values = append(names, labels[i]), append(values, labels[i+1])
		}
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, float64(value), values...)
	})
}

// collect sends the state of the daemon. Entries are those on this host, copies included.
func (a *App) collect(send func(name, help string, value int64, labels ...string)) {
	send("coatcheck_locks_bound", "Connection-bound locks held by clients of this node.", int64(a.locker.Held()))
	send("coatcheck_lock_waiters", "Requests waiting for a lock.", int64(a.locker.Waiting()))
	send("coatcheck_connections", "Open client protocol connections.", int64(a.connections()))
	send("coatcheck_connections_limit", "Maximum number of client protocol connections (limits.connections).", int64(a.cfg.Limits.Connections))
	if a.gate != nil {
		tickets, waiters := a.gate.Usage()
		send("coatcheck_gate_tickets", "Gate tickets that are issued or claimed.", int64(tickets))
		send("coatcheck_gate_waiters", "Requests queued at the gate.", int64(waiters))
	}
	s := a.stats()
	send("coatcheck_sessions", "Sessions stored on this node.", int64(s.Sessions))
	send("coatcheck_values", "Values stored on this node, across all buckets.", int64(s.Values))
	send("coatcheck_locks", "Locks currently held, including session locks.", int64(s.Locks))
	send("coatcheck_memory_bytes", "Estimated memory used by sessions, locks and values.", s.Bytes)
	send("coatcheck_memory_values_bytes", "Estimated memory used by values, which are evictable.", s.ValueBytes)
	send("coatcheck_values_evicted_total", "Values evicted to stay within a memory limit.", s.Evicted)
	if s.Limit > 0 {
		send("coatcheck_memory_limit_bytes", "Configured memory.limit. Absent if unlimited.", s.Limit)
	}
	for _, t := range a.tenants.All() {
		a.collectTenant(t, func(name, help string, value int64, labels ...string) {
			send(name, help, value, append(labels, "tenant", t.Name)...)
		})
	}
	if a.hosts != nil {
		a.hosts.collect(send)
	}
}

// collectTenant sends the usage of a tenant. Clients cannot add tenants, and so no new labels.
func (a *App) collectTenant(t *tenant.Tenant, send func(name, help string, value int64, labels ...string)) {
	s := a.statsOf(t.Name)
	send("coatcheck_tenant_connections", "Open connections per tenant, across both protocols.", t.Connections.Used())
	send("coatcheck_tenant_waiters", "Blocked requests per tenant.", t.Waiters.Used())
	send("coatcheck_tenant_requests_total", "Requests per tenant across both protocols, including rejected requests.", t.Requests())
	send("coatcheck_tenant_memory_bytes", "Estimated memory usage per tenant.", s.Bytes)
	send("coatcheck_tenant_memory_values_bytes", "Estimated memory used by evictable values per tenant.", s.ValueBytes)
	send("coatcheck_tenant_values_evicted_total", "Values evicted per tenant.", s.Evicted)
	for setting, limit := range map[string]int64{
		"memory_limit": s.Limit, "connections": t.Connections.Limit(), "waiters": t.Waiters.Limit(),
		"requests_per_second": int64(a.cfg.Tenant(t.Name).RequestsPerSecond),
	} {
		if limit > 0 {
			send("coatcheck_tenant_limit", "Configured tenant quotas, by setting. Absent if unlimited.",
				limit, "setting", setting)
		}
	}
	for _, why := range tenant.Reasons() {
		send("coatcheck_tenant_rejections_total", "Rejected requests and connections per tenant, by reason.", t.Rejections(why), "reason", why.String())
	}
}
