package replica

import (
	"fmt"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// countersRecordKind identifies the snapshot record with a shard's counters. Those are only upper
// bounds, and may differ between replicas. It is the only record of an empty shard.
var countersRecordKind = func() (kind byte) {
	s := store.New(store.Limits{})
	s.Apply(&command.Get{Header: command.Header{Keyspace: simKeyspace}})
	s.Snapshot(0, func(record []byte) { kind = record[0] })
	return kind
}()

// dumpGroup returns the sorted records of all entries that the node has in a group, expired or not.
func (node *simNode) dumpGroup(group int) (records []string) {
	for shard := range shardsPerGroup {
		node.store.Snapshot(group*shardsPerGroup+shard, func(record []byte) {
			if record[0] != countersRecordKind {
				records = append(records, string(record))
			}
		})
	}
	slices.Sort(records)
	return records
}

// replicaDump is the contents of one node's replica.
type replicaDump struct {
	node    int
	records []string
}

// diff describes how two dumps differ. It returns "" if they are equal.
func (d replicaDump) diff(other replicaDump) string {
	if slices.Equal(d.records, other.records) {
		return ""
	}
	return fmt.Sprintf("only node %d has %.100q, only node %d has %.100q",
		d.node, d.subtract(other), other.node, other.subtract(d))
}

func (d replicaDump) subtract(other replicaDump) []string {
	return slices.DeleteFunc(slices.Clone(d.records), func(record string) bool {
		return slices.Contains(other.records, record)
	})
}

// diffReplicas returns the first difference between the replicas of a converged cluster, or "".
func (sim *simulation) diffReplicas() string {
	for group := range Groups {
		var dumps []replicaDump
		for _, node := range sim.nodes {
			if node.engine != nil && node.engine.groups[group].isConfigured() {
				dumps = append(dumps, replicaDump{node.index, node.dumpGroup(group)})
			}
		}
		for _, dump := range dumps {
			if diff := dumps[0].diff(dump); diff != "" {
				return fmt.Sprintf("replicas of group %d differ: %s", group, diff)
			}
		}
	}
	return ""
}

// replicaChecker verifies that the contents of a replica depend only on its applied index. It runs
// throughout a history, because later writes and expiry erase most differences.
type replicaChecker struct {
	seen       map[groupIndex]replicaDump
	violations []string
}

type groupIndex struct {
	group   int
	applied uint64
}

const violationDiverged = "replicas diverged"

func (c *replicaChecker) checkReplica(node *simNode, group int) {
	if !node.isAtAppliedIndex(group) {
		return
	}
	at := groupIndex{group, node.engine.groups[group].log.applied}
	dump := replicaDump{node.index, node.dumpGroup(group)}
	if earlier, ok := c.seen[at]; ok {
		node.sim.eventCounts[eventComparison]++
		if diff := earlier.diff(dump); diff != "" {
			c.violations = append(c.violations,
				fmt.Sprintf("%d: %s at %+v: %s", node.sim.now, violationDiverged, at, diff))
		}
		return
	}
	c.seen[at] = dump
}

// isAtAppliedIndex reports whether the store should reflect exactly the applied log. It is ahead on
// a leader with uncommitted writes, and after loading a snapshot that was taken during writes.
func (node *simNode) isAtAppliedIndex(group int) bool {
	if node.engine == nil {
		return false
	}
	g := &node.engine.groups[group]
	if !g.isConfigured() || g.pending.hasRecords() || len(g.proposed) > 0 {
		return false
	}
	return g.isExactAt(g.log.applied)
}
