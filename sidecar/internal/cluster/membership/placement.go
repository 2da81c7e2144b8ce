package membership

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	// Groups is the number of Raft groups, and thus the maximum number of servers that lead one.
	Groups = 32
	// ShardsPerGroup is the number of consecutive shards of the store that a group replicates.
	ShardsPerGroup = command.Shards / Groups
)

// GroupOf returns the group that replicates a shard.
func GroupOf(shard int) int { return shard / ShardsPerGroup }

// GroupOfKey returns the group that replicates a key.
func GroupOfKey(key []byte) int { return GroupOf(command.ShardOfKey(key)) }

// Placement lists, for each group, the node IDs of the servers that should vote in it. The first is
// the preferred leader.
type Placement [Groups][]uint64

// Placement computes where replicas belong. It depends only on m, which must be valid or zero.
//
// The replicas of a group are spread as evenly over the zones as their servers allow. Within that
// constraint it uses rendezvous hashing with bounded loads (Mirrokni et al., 2018), so that servers
// get equal shares and a change moves little more than the affected server's share.
func (m Membership) Placement() (placement Placement) {
	candidates := m.rankCandidates()
	var chosen [Groups][]Server
	load := make(map[string]int)
	total := 0
	for _, size := range []int{min(1, m.Replicas), m.Replicas} { // leaders first
		for limit := size * Groups / max(1, len(m.Servers)); total < size*Groups; limit++ {
			for before := -1; before < total; { // each choice may make a zone eligible again
				before = total
				for _, c := range candidates {
					if voters := chosen[c.group]; len(voters) < size && load[c.Name] < limit &&
						m.spreadsZones(voters, c.Server) {
						chosen[c.group] = append(voters, c.Server)
						placement[c.group] = append(placement[c.group], c.ID())
						load[c.Name]++
						total++
					}
				}
			}
		}
	}
	return placement
}

// CriticalZone returns a zone whose loss would cost a group of m's placement its quorum. It returns
// "" if there is none, or if the cluster does not try to survive that: it has one zone or one
// replica.
func (m Membership) CriticalZone(placement Placement) string {
	if m.Replicas <= 1 || countInZone(m.Servers, m.Servers[0].Zone) == len(m.Servers) {
		return ""
	}
	for _, ids := range placement {
		perZone := make(map[string]int)
		for _, id := range ids {
			server, _ := m.Server(id)
			perZone[server.Zone]++
			if 2*perZone[server.Zone] > len(ids) {
				return cmp.Or(server.Zone, "(unset)")
			}
		}
	}
	return ""
}

// candidate is a server's claim to a replica of a group.
type candidate struct {
	Server
	group  int
	weight uint64
}

// rankCandidates returns all pairs of a server and a group, most preferred first.
func (m Membership) rankCandidates() (candidates []candidate) {
	for _, s := range m.Servers {
		for group := range Groups {
			seed := binary.AppendUvarint(nil, s.Slot)
			seed = binary.AppendUvarint(seed, uint64(group))
			candidates = append(candidates, candidate{s, group, xxhash.Sum64(seed)})
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.weight, b.weight) })
	return candidates
}

// spreadsZones reports whether next is not a voter yet, and no other such server is in a zone that
// has fewer voters.
func (m Membership) spreadsZones(voters []Server, next Server) bool {
	if slices.Contains(voters, next) {
		return false
	}
	inZone := countInZone(voters, next.Zone)
	return !slices.ContainsFunc(m.Servers, func(other Server) bool {
		return countInZone(voters, other.Zone) < inZone && !slices.Contains(voters, other)
	})
}

func countInZone(servers []Server, zone string) (n int) {
	for _, s := range servers {
		if s.Zone == zone {
			n++
		}
	}
	return n
}
