package journal

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const twoHoursMillis = 7_200_000

func TestClock_SurvivesPowerFailureAfterStep(t *testing.T) {
	host := clock.Host{BootID: "first", Uptime: 1000, Wall: now}
	readHost := func() clock.Host { return host }
	cfg := Config{Dir: t.TempDir(), PersistedClock: clock.NewBoot(readHost)}
	_, j := mustOpen(t, cfg)
	host.Wall += twoHoursMillis
	tick(j)
	crash(j)

	host = clock.Host{BootID: "second", Uptime: 5000, Wall: host.Wall + 30_000}
	cfg.PersistedClock = clock.NewBoot(readHost)
	_, j = mustOpen(t, cfg)
	defer j.Close()
	if elapsed := cfg.PersistedClock.Read().Time - now; elapsed != 30_000 {
		t.Errorf("%d ms have elapsed, want 30000", elapsed)
	}
}

func TestClock_RestoreReturnsToWallClock(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true, PersistedClock: clock.NewBoot(clock.ReadHost)}
	host := clock.ReadHost()
	cfg.PersistedClock.Resume(clock.Reading{Time: host.Wall - twoHoursMillis, Host: host})
	s, j := mustOpen(t, cfg)
	key := command.Header{Now: cfg.PersistedClock.Now(), Key: []byte("k")}
	s.Apply(&command.Set{Header: key, Value: []byte("v"), Expiry: command.Expiry{TTLMillis: 600_000}})
	check.Must(t, j.Close())
	source := store.New(store.Limits{}) // a backup has Unix times
	source.Apply(&command.Set{Header: headerFor("k"), Value: []byte("v"), Expiry: command.Expiry{TTLMillis: 600_000}})
	mustRestore(t, cfg.Dir, mustBackup(t, source, nil), nil)

	cfg.PersistedClock = clock.NewBoot(clock.ReadHost)
	s, j = mustOpen(t, cfg)
	defer j.Close()
	key.Now = cfg.PersistedClock.Now()
	if skew := time.Since(time.UnixMilli(key.Now)); skew.Abs() > time.Hour {
		t.Errorf("the clock is still %v behind", skew)
	}
	if ttl := commandtest.Run(s.Apply, &command.TTL{Header: key}).Response.TTLMillis; ttl < 300_000 || ttl > 601_000 {
		t.Errorf("TTL = %d ms, want about 600000", ttl)
	}
}
