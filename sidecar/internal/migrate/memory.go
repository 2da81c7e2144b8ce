package migrate

import (
	"context"
	"errors"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Memory is the memory usage of the tenant that receives an import. Imported sessions are protected,
// so they divide one share with the returning visitors of the tenant's other sites.
type Memory struct {
	capacity     status.Capacity
	isCluster    bool
	pendingBytes int64 // of the sessions that have yet to be copied
}

// FetchMemory returns the current usage.
func (i *Import) FetchMemory(ctx context.Context) (Memory, error) {
	var report status.Report
	err := i.To.CallInto(ctx, "server.status", wire.Fields("capacity", true), &report)
	switch {
	case err != nil:
	case report.Capacity == nil:
		err = errors.New("the daemon does not report it; use the same version of coatcheck as the daemon")
	case report.Capacity.Error != "":
		err = errors.New(report.Capacity.Error)
	default:
		return Memory{capacity: *report.Capacity, isCluster: report.Scope != ""}, nil
	}
	return Memory{}, fmt.Errorf("read the store's memory usage: %w", err)
}

// PredictMemory returns the usage after copying the sessions of a scan. If the namespace already has
// sessions, the result is a lower bound.
func (i *Import) PredictMemory(ctx context.Context, scan Stats) (Memory, error) {
	m, err := i.FetchMemory(ctx)
	if err != nil {
		return Memory{}, err
	}
	const maxListed = 1000
	result, err := i.To.Call(ctx, "server.sessions", wire.Fields("prefix", i.Prefix, "own_user", true, "limit", maxListed))
	if err != nil {
		return Memory{}, fmt.Errorf("look for sessions that were imported earlier: %w", err)
	}
	// Any session of the namespace may be a copy from an earlier run or another host.
	maxCopiedBytes := m.capacity.ProtectedBytes + m.capacity.LabeledBytes
	if sessions, _ := result.([]any); len(sessions) < maxListed {
		maxCopiedBytes = min(maxCopiedBytes, int64(len(sessions))*scan.largestBytes)
	}
	m.pendingBytes = max(0, scan.storedBytes-maxCopiedBytes)
	return m, nil
}

// CheckFit returns an error if the store would reject some of the sessions.
func (m Memory) CheckFit() error {
	if m.capacity.LimitBytes == 0 || m.pendingBytes == 0 {
		return nil
	}
	if admitted, _ := m.measureRoom(m.capacity.SettingBytes); m.neededBytes() > admitted {
		return fmt.Errorf("the sessions do not fit: with those already stored, they need %s, and there is room for %s; %s",
			display.FormatSize(m.neededBytes()), display.FormatSize(admitted), m.recommendLimit())
	}
	return nil
}

// CheckShare returns an error if other writes could evict the sessions.
func (m Memory) CheckShare() error {
	if m.capacity.LimitBytes == 0 {
		return nil
	}
	if _, guaranteed := m.measureRoom(m.capacity.SettingBytes); m.neededBytes() > guaranteed {
		return fmt.Errorf("the store's sessions need %s, but their guaranteed share is %s, so other writes can log users out; %s",
			display.FormatSize(m.neededBytes()), display.FormatSize(guaranteed), m.recommendLimit())
	}
	return nil
}

// CheckEvictions returns an error if copies may have been evicted since before was fetched. A pass
// cannot notice that, because it sends only the sessions that have changed in the source.
func (i *Import) CheckEvictions(ctx context.Context, before Memory) error {
	now, err := i.FetchMemory(ctx)
	if err != nil {
		return fmt.Errorf("check whether imported sessions were evicted: %w; repeat the import", err)
	}
	if now.capacity.EvictedProtected == before.capacity.EvictedProtected {
		return nil
	}
	now.pendingBytes = max(0, before.neededBytes()-now.neededBytes())
	return fmt.Errorf("imported sessions may have been evicted, even if they count as copied or unchanged; "+
		"%s, and repeat the import, with --once if PHP has switched", now.recommendLimit())
}

func (m Memory) neededBytes() int64 { return m.capacity.ProtectedBytes + m.pendingBytes }

// measureRoom is [store.MeasureImportRoom] for a limit of settingBytes on each server.
func (m Memory) measureRoom(settingBytes int64) (admitted, guaranteed int64) {
	c := m.capacity
	serversPerReplica := float64(c.LimitBytes) / float64(c.SettingBytes)
	return store.MeasureImportRoom(command.Stats{
		MemoryUsage:      command.MemoryUsage{Limit: int64(float64(settingBytes) * serversPerReplica)},
		LabeledBytes:     c.LabeledBytes,
		ValueBytes:       c.ValueBytes,
		UnevictableBytes: c.UnevictableBytes,
		NearCacheBytes:   c.NearCacheBytes,
	})
}

// recommendLimit names a limit at which the sessions are within their guaranteed share.
func (m Memory) recommendLimit() string {
	const mebibyte = 1 << 20
	var place string
	if m.isCluster {
		place = " on every server"
	}
	wantedBytes := m.neededBytes() + m.neededBytes()/10 // the near cache grows with the limit
	isEnough := func(limit int64) bool {
		_, guaranteed := m.measureRoom(limit)
		return guaranteed >= wantedBytes
	}
	limit := m.capacity.SettingBytes
	if limit == 0 || isEnough(limit) {
		return "make sure that memory.limit" + place + " has room for all tenants"
	}
	for !isEnough(limit) {
		limit += mebibyte - limit%mebibyte
	}
	return fmt.Sprintf("raise %s%s to %dMiB or more", m.capacity.Setting, place, limit/mebibyte)
}
