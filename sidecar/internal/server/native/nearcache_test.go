package native

import (
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

type unlimitedMemory struct{}

func (unlimitedMemory) Reserve(string, int64) bool { return true }
func (unlimitedMemory) Release(string, int64)      {}

func TestCacheAttach_LimitsUnreadDescriptors(t *testing.T) {
	srv := startServer(t, func(cfg *Config, _ *locks.Config) {
		sizes := map[string]int64{cfg.Tenant.Name: nearcache.MinSize}
		cache := nearcache.New(nil, nearcache.Config{Sizes: sizes, Memory: unlimitedMemory{}, Log: cfg.Log})
		t.Cleanup(func() { check.Must(t, cache.Close()) })
		cfg.NearCache = cache
		cfg.MaxUnreadFiles = 2 * testMaxUnreadFiles
	})
	isOffered := func() bool { return formatResult(field(t, srv.connect().mustCall("cache.attach"), "size")) != "0" }
	for range 2 * testMaxUnreadFiles {
		if !isOffered() {
			t.Fatal("descriptors that were read count against the limit")
		}
	}
	for range testMaxUnreadFiles {
		srv.sendAndAwaitClose(hello(1), wire.AppendRequest(nil, 2, "cache.attach", p()))
	}
	if isOffered() {
		t.Error("unread descriptors do not count against the limit")
	}
}
