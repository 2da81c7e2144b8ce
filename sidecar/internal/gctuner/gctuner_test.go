package gctuner

import (
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

func TestGCPolicy_ServerCollectsLessOftenWithinSizingRule(t *testing.T) {
	const limit = 1 << 30
	full := heapUsage{live: limit, scannable: limit / 10}
	standalone := newGCPolicy(limit, config.Cluster{})
	server := newGCPolicy(limit, config.Cluster{Role: config.RoleServer})
	if got := standalone.percent(full); got > minHeadroomPercent {
		t.Errorf("standalone GOGC = %d, want at most %d", got, minHeadroomPercent)
	}
	if got := server.percent(full); got != minServerGCPercent {
		t.Errorf("server GOGC = %d, want %d", got, minServerGCPercent)
	}
	if got, want := server.softLimit(full), standalone.softLimit(full)+maxServerSlack; got != want || got >= 2*limit {
		t.Errorf("server soft limit = %d, want %d, and below twice the store's limit", got, want)
	}
}

func TestGCPolicy_CollectsManySmallObjectsLessOften(t *testing.T) {
	const limit = 1 << 30
	policy := newGCPolicy(limit, config.Cluster{})
	for objectSize, want := range map[int64]int{64: maxObjectHeadroomPercent, 256: 6, 4096: minHeadroomPercent} {
		heap := heapUsage{live: limit, objects: limit / objectSize, scannable: limit / 10}
		if got := policy.percent(heap); got < want-1 || got > want {
			t.Errorf("with objects of %d bytes, GOGC = %d, want about %d", objectSize, got, want)
		}
	}
}

func TestGCPolicy_DoesNotMistakeCollectedGarbageForFragmentation(t *testing.T) {
	const limit = 1 << 30
	for _, role := range []config.Cluster{{}, {Role: config.RoleServer}} {
		policy := newGCPolicy(limit, role)
		heap := heapUsage{live: limit, scannable: limit / 10}
		heap.unused = heap.live * int64(policy.percent(heap)) / 100
		if got := policy.excessFragmentation(heap); got != 0 {
			t.Errorf("role %q: the garbage of one cycle counts as %d bytes of fragmentation", role.Role, got)
		}
		heap.unused += limit / 4
		if got := policy.excessFragmentation(heap); got < limit/8 {
			t.Errorf("role %q: only %d of %d bytes count as fragmentation", role.Role, got, limit/4)
		}
	}
}
