package app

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
