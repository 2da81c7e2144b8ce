package app

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/preflight"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func BenchmarkStart_Tenants(b *testing.B) {
	for _, count := range []int{100, 1000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			dir := b.TempDir()
			cfg := testConfig(dir)
			cfg.Data = filepath.Join(dir, "data")
			for i := range count {
				name := fmt.Sprintf("t%04d", i)
				path := filepath.Join(dir, name)
				cfg.Tenants = append(cfg.Tenants, config.Tenant{
					Name: name, Socket: path, RESP: config.Addr{Network: "unix", Address: path + "r"}, Mode: 0o600,
				})
			}
			for b.Loop() {
				check.Must(b, preflight.Check(cfg, discardLogger))
				a, err := Start(cfg, "test", discardLogger)
				check.Must(b, err)
				b.StopTimer()
				check.Must(b, a.Stop())
				b.StartTimer()
			}
		})
	}
}
