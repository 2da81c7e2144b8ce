//go:build portable

package app

import (
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
)

func TestPortable_OffersNoRegion(t *testing.T) {
	for _, size := range []config.AutoSize{config.Auto, nearcache.MinSize} {
		cfg := testConfig(t.TempDir())
		cfg.Memory.NearCache = size
		startApp(t, cfg)
		c := attachClient(t, cfg.Socket)
		c.cacheValue("v")
		if c.region != nil {
			t.Errorf("memory.near_cache = %v: the client received a region", size)
		}
	}
}
