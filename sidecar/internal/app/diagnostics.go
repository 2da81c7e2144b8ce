package app

import (
	"context"
	"fmt"
	"slices"

	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// diagnostics gathers the facts that `coatcheck doctor` evaluates.
func (a *App) diagnostics(ctx context.Context) (wire.DiagnosticsResponse, error) {
	metrics, err := a.registry.Gather()
	if err != nil {
		return wire.DiagnosticsResponse{}, fmt.Errorf("gather metrics: %w", err)
	}
	d := wire.DiagnosticsResponse{
		NotReadyReason: errorText(a.ready()),
		SessionOpens:   sumSamples(metrics, "coatcheck_requests_total", wire.SessionOpen.String()),
		Disk:           a.diagnoseDisk(sumSamples(metrics, "coatcheck_journal_bytes", "reserve")),
	}
	d.Memory, err = a.diagnoseMemory(ctx)
	d.MemoryError = errorText(err)
	return d, nil
}

// sumSamples adds up the samples of a counter or gauge that have a label with the given value.
func sumSamples(metrics []*dto.MetricFamily, name, labelValue string) (sum int64) {
	matches := func(label *dto.LabelPair) bool { return label.GetValue() == labelValue }
	for _, family := range metrics {
		if family.GetName() != name {
			continue
		}
		for _, metric := range family.GetMetric() {
			if slices.ContainsFunc(metric.GetLabel(), matches) {
				sum += int64(metric.GetCounter().GetValue() + metric.GetGauge().GetValue())
			}
		}
	}
	return sum
}

func (a *App) diagnoseMemory(ctx context.Context) ([]wire.MemoryDiagnostics, error) {
	tenants := []string{""}
	for _, t := range a.tenants.All() {
		if a.cfg.Tenant(t.Name).MemoryLimit > 0 {
			tenants = append(tenants, t.Name)
		}
	}
	var rows []wire.MemoryDiagnostics
	for _, name := range tenants {
		usage, err := a.fetchUsage(ctx, name)
		if err != nil {
			return nil, err
		}
		rows = append(rows, wire.MemoryDiagnostics{
			Tenant: name, SessionBytes: usage.ProtectedBytes() - usage.NearCacheBytes, NearCacheBytes: usage.NearCacheBytes,
			LimitBytes: usage.Limit, RejectsSessions: a.rejectsNewSessions(usage),
		})
	}
	return rows, nil
}

func (a *App) diagnoseDisk(reservedBytes int64) *wire.DiskDiagnostics {
	if a.journal == nil {
		return nil
	}
	usage := a.stats()
	snapshot := usage.Bytes - usage.NearCacheBytes
	if !a.cfg.Journal.Values {
		snapshot -= usage.ValueBytes
	}
	var volume unix.Statfs_t
	err := unix.Statfs(a.cfg.Data, &volume)
	return &wire.DiskDiagnostics{
		Directory: a.cfg.Data, FreeBytes: int64(volume.Bavail)*int64(volume.Bsize) + reservedBytes, //nolint:unconvert // 32 bits on macOS
		Error: errorText(err), SnapshotBytes: snapshot, JournalBytes: max(snapshot, int64(a.cfg.Journal.SnapshotAfter)),
	}
}
