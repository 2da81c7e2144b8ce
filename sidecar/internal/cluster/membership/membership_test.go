package membership

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// newMembership returns a cluster with one server per letter of zones, named s0, s1 and so on.
func newMembership(t *testing.T, replicas int, zones string) Membership {
	t.Helper()
	var servers []Server
	for i, zone := range strings.Split(zones, "") {
		servers = append(servers, Server{Name: fmt.Sprint("s", i), Zone: zone})
	}
	m, err := New("uuid", replicas, servers)
	check.Must(t, err)
	return m
}

func TestApply(t *testing.T) {
	m := newMembership(t, 3, "abca")
	for _, c := range []struct {
		change Change
		want   string // version, replicas and servers, or the error
	}{
		{Change{Add: "new"}, "2 3 [{new a 4} {s0 a 0} {s1 b 1} {s2 c 2} {s3 a 3}]"},
		{Change{Add: "s0"}, "1 3 [{s0 a 0} {s1 b 1} {s2 c 2} {s3 a 3}]"},
		{Change{Add: "s1"}, "2 3 [{s0 a 0} {s1 a 1} {s2 c 2} {s3 a 3}]"},
		{Change{Remove: "s1"}, "2 3 [{s0 a 0} {s2 c 2} {s3 a 3}]"},
		{Change{Remove: "gone"}, "1 3 [{s0 a 0} {s1 b 1} {s2 c 2} {s3 a 3}]"},
		{Change{Add: "new", Remove: "s2"}, "2 3 [{new a 2} {s0 a 0} {s1 b 1} {s3 a 3}]"},
		{Change{Add: "s0", Remove: "gone"}, "1 3 [{s0 a 0} {s1 b 1} {s2 c 2} {s3 a 3}]"},
		{Change{Replicas: 1}, "2 1 [{s0 a 0} {s1 b 1} {s2 c 2} {s3 a 3}]"},
		{Change{Add: "new", Remove: "gone"}, "gone is not a member"},
		{Change{Add: "s0", Remove: "s1"}, "s0 is already a member"},
		{Change{Replicas: 2}, "the number of replicas must be 1, 3 or 5"},
		{Change{Replicas: 5}, "5 replicas need at least as many servers"},
	} {
		next, err := m.Apply(c.change, map[string]string{c.change.Add: "a"})
		got := fmt.Sprint(next.Version, next.Replicas, next.Servers)
		if errors.Is(err, ErrRejected) {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("Apply(%+v) = %s, want %s", c.change, got, c.want)
		}
	}
}

func TestNew_RejectsCollidingIDs(t *testing.T) {
	names := make(map[uint64]string)
	for i := 0; ; i++ {
		name := fmt.Sprint("s", i)
		if other, collides := names[ServerID(name)]; collides {
			if _, err := New("uuid", 1, []Server{{Name: name}, {Name: other}}); !errors.Is(err, ErrRejected) {
				t.Errorf("New accepted %s and %s: %v", name, other, err)
			}
			return
		}
		names[ServerID(name)] = name
	}
}

func TestPlacement_SpreadsZonesAndLoad(t *testing.T) {
	for _, c := range []struct {
		replicas   int
		zones      string
		maxPerZone int
		maxSpread  int // between the most and the least loaded server
	}{
		{1, "aaa", 1, 1},
		{3, "aaa", 3, 0},
		{3, "aaaaaaaaaa", 3, 2},
		{3, "abcabc", 1, 1},
		{3, "abcabcabc", 1, 1},
		{3, "aaaabc", 1, 26}, // zones take precedence over load
		{3, "aabb", 2, 2},
		{5, "abcabc", 2, 2},
		{5, "aaaab", 4, 0},
	} {
		m := newMembership(t, c.replicas, c.zones)
		replicas := make(map[uint64]int)
		leaders := make(map[uint64]int)
		for group, voters := range m.Placement() {
			perZone := make(map[string]int)
			for _, id := range voters {
				server, _ := m.Server(id)
				perZone[server.Zone]++
				replicas[id]++
			}
			leaders[voters[0]]++
			distinct := len(slices.Compact(slices.Sorted(slices.Values(voters))))
			if distinct != c.replicas || slices.Max(slices.Collect(maps.Values(perZone))) > c.maxPerZone {
				t.Errorf("%+v: group %d has %d distinct voters in zones %v", c, group, distinct, perZone)
			}
		}
		if spread(m, replicas) > c.maxSpread || spread(m, leaders) > 1 {
			t.Errorf("%+v: replicas %v, leaders %v", c, replicas, leaders)
		}
	}
}

func spread(m Membership, load map[uint64]int) int {
	var counts []int
	for _, s := range m.Servers {
		counts = append(counts, load[s.ID()])
	}
	return slices.Max(counts) - slices.Min(counts)
}

func TestPlacement_ReplacementMovesOnlyItsReplicas(t *testing.T) {
	m := newMembership(t, 3, "abcabc")
	next, err := m.Apply(Change{Add: "new", Remove: "s4"}, map[string]string{"new": "b"})
	check.Must(t, err)
	before := m.Placement()
	for group, voters := range next.Placement() {
		if i := slices.Index(voters, ServerID("new")); i >= 0 {
			voters[i] = ServerID("s4")
		}
		if !slices.Equal(voters, before[group]) {
			t.Errorf("group %d moved from %x to %x", group, before[group], voters)
		}
	}
}

func TestCriticalZone(t *testing.T) {
	for _, c := range []struct {
		replicas    int
		zones, want string
	}{{3, "aaa", ""}, {1, "ab", ""}, {3, "abca", ""}, {3, "aba", "a"}, {5, "abcab", ""}, {5, "abccc", "c"}} {
		m := newMembership(t, c.replicas, c.zones)
		if got := m.CriticalZone(m.Placement()); got != c.want {
			t.Errorf("%+v: CriticalZone() = %q", c, got)
		}
	}
}
