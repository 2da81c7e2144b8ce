package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

const hour = 3_600_000

func TestBoot_CountsSuspendAndIgnoresWallClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := Host{BootID: "a", Uptime: 5000, Wall: 100 * hour}
		b := NewBoot(func() Host { return host })
		assertTime := func(event string, want int64) {
			t.Helper()
			b.Adjust()
			if got := b.Now() - 100*hour; got != want {
				t.Errorf("after %s, the clock has advanced by %d ms, want %d", event, got, want)
			}
		}
		time.Sleep(time.Second)
		host.Uptime += 1010
		assertTime("a second with jitter", 1000)
		host.Wall += 2 * hour
		assertTime("a step", 1000)
		host.Uptime += 59_990
		assertTime("a suspend", 61_000)
		host.Uptime -= 60_000
		assertTime("a decrease of the uptime", 61_000)
	})
}

func TestReading_TimeAt(t *testing.T) {
	const wall = 100 * hour
	for name, tc := range map[string]struct {
		bootID  string
		host    Host
		elapsed int64
	}{
		"restart":                      {"a", Host{"a", 5300, wall + 300}, 300},
		"restart after a step forward": {"a", Host{"a", 5300, wall + 2*hour}, 300},
		"restart after a step back":    {"a", Host{"a", 5300, wall - 2*hour}, 300},
		"reboot":                       {"a", Host{"b", 9000, wall + hour}, hour},
		"reboot into the past":         {"a", Host{"b", 9000, wall - hour}, 0},
		"unknown boot ID":              {"", Host{"", 9000, wall + hour}, hour},
		"other time namespace":         {"a", Host{"a", 10, wall + 300}, 300},
	} {
		last := Reading{Time: 7 * hour, Host: Host{tc.bootID, 5000, wall}}
		if got := last.TimeAt(tc.host) - last.Time; got != tc.elapsed {
			t.Errorf("%s: %d ms elapsed, want %d", name, got, tc.elapsed)
		}
	}
}
