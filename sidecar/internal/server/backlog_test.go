package server

import (
	"bytes"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

func TestBacklog_LeavesQuotaForOtherClients(t *testing.T) {
	const limit = 1 << 20
	quota := &tenant.New("test", tenant.Limits{InputBuffer: limit}).InputBuffer
	for i, want := range []int64{limit / 2, limit / 4, 0} {
		b := backlog{quota: quota}
		b.fill(bytes.NewReader(make([]byte, limit)), func() {})
		if b.size() != want || !b.isFull {
			t.Errorf("backlog %d has %d bytes (full: %v), want it full at %d", i, b.size(), b.isFull, want)
		}
	}
}
