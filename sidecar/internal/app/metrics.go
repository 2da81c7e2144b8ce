package app

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// collector adapts a function that emits metrics at scrape time to prometheus.Collector.
type collector func(emit emitFunc)

// emitFunc reports one sample. labels alternates names and values. Metrics with the suffix _total
// are counters, and all others are gauges.
type emitFunc func(name, help string, value int64, labels ...string)

// Describe sends no descriptors, which makes this an unchecked collector.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	c(func(name, help string, value int64, labels ...string) {
		var names, values []string
		for i := 0; i < len(labels); i += 2 {
			names = append(names, labels[i])
			values = append(values, labels[i+1])
		}
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, float64(value), values...)
	})
}

// RegisterLogMetric exports the number of records that the daemon's logger has dropped.
func (a *App) RegisterLogMetric(dropped func() int64) {
	a.registry.MustRegister(collector(func(emit emitFunc) {
		emit("coatcheck_log_records_dropped_total", "Log records dropped because the log reader fell behind.", dropped())
	}))
}

// daemonMetrics computes the metrics that no component registers itself.
type daemonMetrics struct {
	backend  *backend
	frontend *frontend
}

// collect emits the daemon's metrics. Entry counts cover all replicas on this node.
func (m *daemonMetrics) collect(emit emitFunc) {
	emit("coatcheck_build_info", "Always 1. The label is this node's version.", 1, "version", m.backend.version)
	emit("coatcheck_locks_bound", "Connection-bound locks held by clients of this node.", int64(m.backend.locker.Held()))
	emit("coatcheck_lock_waiters", "Requests waiting for a lock.", int64(m.backend.locker.Waiting()))
	emit("coatcheck_connections", "Open client protocol connections.", int64(m.frontend.connections()))
	emit("coatcheck_connections_limit", "Maximum number of client protocol connections (limits.connections).", int64(m.backend.cfg.Limits.Connections))
	s := m.backend.stats()
	emit("coatcheck_sessions", "Sessions stored on this node.", int64(s.Sessions))
	emit("coatcheck_values", "Values stored on this node, across all buckets.", int64(s.Values))
	emit("coatcheck_locks", "Locks currently held, including session locks.", int64(s.Locks))
	emit("coatcheck_memory_bytes", "Estimated memory used by sessions, locks and values.", s.Bytes)
	emit("coatcheck_memory_values_bytes", "Estimated memory used by values.", s.ValueBytes)
	emit("coatcheck_values_evicted_total", "Values evicted to stay within a memory limit.", s.Evicted)
	emit("coatcheck_fills_refused_total", "Cache fills not stored because their key may have been invalidated meanwhile.", m.backend.store.CountRefusedFills())
	emit("coatcheck_memory_unevictable_bytes", "Estimated memory used by named locks and by values that cannot be evicted.", s.UnevictableBytes)
	emit("coatcheck_memory_labeled_sessions_bytes", "Estimated memory used by sessions that have a label.", s.LabeledBytes)
	emit("coatcheck_sessions_evicted_total", "Sessions evicted to stay within a memory limit.", s.EvictedSessions)
	emit("coatcheck_labeled_sessions_evicted_total", "Evicted sessions that had a label.", s.EvictedLabeled)
	if s.Limit > 0 && !m.backend.cfg.Cluster.IsAgent() {
		emit("coatcheck_memory_limit_bytes", "The effective memory.limit. Absent if unlimited, and on an agent.", s.Limit)
	}
	if backup := m.backend.lastBackup.Load(); backup != nil {
		emit("coatcheck_last_backup_timestamp_seconds", "Unix time at which the last backup succeeded. Absent if none is known.", backup.FinishedAt/1000)
	}
	for _, t := range m.backend.tenants.All() {
		m.collectTenant(t, func(name, help string, value int64, labels ...string) {
			emit(name, help, value, append(labels, "tenant", t.Name)...)
		})
	}
	if m.backend.node != nil {
		m.backend.node.collect(emit)
	}
}

// collectTenant emits per-tenant metrics. Tenants are fixed at startup, which bounds cardinality.
func (m *daemonMetrics) collectTenant(t *tenant.Tenant, emit emitFunc) {
	s := m.backend.tenantStats(t.Name)
	emit("coatcheck_tenant_connections", "Open connections per tenant, across both protocols.", t.Connections.Used())
	emit("coatcheck_tenant_waiters", "Blocked requests per tenant.", t.Waiters.Used())
	emit("coatcheck_tenant_requests_total", "Requests per tenant across both protocols, including rejected requests.", t.Requests())
	emit("coatcheck_tenant_memory_bytes", "Estimated memory usage per tenant.", s.Bytes)
	emit("coatcheck_tenant_memory_values_bytes", "Estimated memory used by values per tenant.", s.ValueBytes)
	emit("coatcheck_tenant_values_evicted_total", "Values evicted per tenant.", s.Evicted)
	emit("coatcheck_tenant_memory_unevictable_bytes", "Estimated memory used by named locks and by values that cannot be evicted, per tenant.", s.UnevictableBytes)
	emit("coatcheck_tenant_sessions_evicted_total", "Sessions evicted per tenant.", s.EvictedSessions)
	emit("coatcheck_tenant_labeled_sessions_evicted_total", "Evicted sessions that had a label, per tenant.", s.EvictedLabeled)
	for cause, count := range m.backend.endings.Counts(t.Name) {
		emit("coatcheck_sessions_ended_total", "Sessions that ended or lost their label, per tenant and by cause.", count, "cause", string(cause))
	}
	m.collectNearCache(t.Name, emit)
	for setting, limit := range map[string]int64{
		"memory_limit": s.Limit, "connections": t.Connections.Limit(), "waiters": t.Waiters.Limit(),
		"requests_per_second": int64(m.backend.cfg.Tenant(t.Name).RequestsPerSecond),
	} {
		if limit > 0 {
			emit("coatcheck_tenant_limit", "Configured tenant quotas, by setting. Absent if unlimited.",
				limit, "setting", setting)
		}
	}
	for _, reason := range tenant.Reasons() {
		emit("coatcheck_tenant_rejections_total", "Rejected requests and connections per tenant, by reason.", t.Rejections(reason), "reason", reason.String())
	}
}

func (m *daemonMetrics) collectNearCache(tenant string, emit emitFunc) {
	emitHits := func(reader string, hits int64) {
		emit("coatcheck_near_cache_hits_total", "Reads served from the near cache per tenant, by reader (extension or daemon).", hits, "reader", reader)
	}
	s := m.backend.nearCache.Stats(tenant)
	emit("coatcheck_near_cache_bytes", "Size of the near cache per tenant. 0 until its first use.", s.Bytes)
	emitHits("extension", s.ClientHits)
	emitHits("daemon", s.DaemonHits)
	emit("coatcheck_near_cache_misses_total", "Reads that the near cache could not serve, per tenant.", s.Misses)
	emit("coatcheck_near_cache_invalidations_total", "Changes of cached keys, flushes and lost read leases per tenant.", s.Invalidations)
}
