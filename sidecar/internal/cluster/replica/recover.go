package replica

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Recovery rebuilds the data of a cluster that has permanently lost its quorum from the journals of
// stopped servers. The zero value is ready to use.
type Recovery struct {
	members membership.Membership // the latest that a survivor knows
	groups  [Groups]RecoveredGroup
}

// RecoveryState describes what has survived of a group. Higher values are better. They are sent
// between servers.
type RecoveryState uint8

const (
	// GroupMissing means that no survivor has a replica that ever held all of the group's shards.
	GroupMissing RecoveryState = iota
	// GroupDiverged means that the replica has every write in its log, but also writes that were
	// rolled back, or some shards of a later snapshot.
	GroupDiverged
	// GroupRecovered means that the replica has the writes in its log. The log may end early.
	GroupRecovered
)

// RecoveredGroup is the best replica of a group.
type RecoveredGroup struct {
	State  RecoveryState
	Server string // whose replica it is; empty if the group is missing

	last        position
	store       *store.Store
	clockOffset int64 // group time minus wall clock, in ms
}

// compare orders replicas by their logs, as a Raft election does.
func (g RecoveredGroup) compare(other RecoveredGroup) int {
	return cmp.Or(cmp.Compare(g.last.Term, other.last.Term), cmp.Compare(g.last.Index, other.last.Index),
		cmp.Compare(g.State, other.State), cmp.Compare(g.clockOffset, other.clockOffset))
}

func (g RecoveredGroup) clearShards(n int) {
	for shard := range shardsPerGroup {
		g.store.Clear(n*shardsPerGroup + shard)
	}
}

var errNoCluster = errors.New("the directory holds no cluster data; if it was already recovered, " +
	"start the server and run \"coatcheck cluster bootstrap\"")

// AddSurvivor reads one server's journal, and keeps the replicas whose logs are the best so far.
// replay must pass the journal's store records to state, and its WAL records to restoreLog.
// clockSkew is how many ms the server's clock is ahead of the wall clock.
func (r *Recovery) AddSurvivor(clockSkew int64, replay func(state *store.Store, restoreLog func(record []byte) error) error) error {
	e := New(Config{Store: store.New(store.Limits{}), Random: new(rand.ChaCha8)})
	if err := replay(e.cfg.Store, e.restoreAsAnyServer); err != nil {
		return err
	}
	switch {
	case !e.members.Exists():
		return errNoCluster
	case r.members.Exists() && r.members.UUID != e.members.UUID:
		return fmt.Errorf("the directory belongs to cluster %s, not to %s", e.members.UUID, r.members.UUID)
	case e.members.Version > r.members.Version:
		r.members = e.members
	}
	for n := range r.groups {
		candidate, err := e.recoverGroup(n)
		if err != nil {
			return fmt.Errorf("group %d: %w", n, err)
		}
		candidate.clockOffset += clockSkew
		best := &r.groups[n]
		if best.store == nil || candidate.compare(*best) > 0 {
			*best, candidate = candidate, *best
		}
		if candidate.store != nil {
			candidate.clearShards(n) // frees their memory
		}
	}
	return nil
}

// restoreAsAnyServer is like Restore, but adopts the identity of the server that wrote the WAL.
func (e *Engine) restoreAsAnyServer(record []byte) error {
	if kind, body := splitKind(record); kind == recBase {
		var r walRecord
		if _, err := decodeMessage(body, &r); err != nil {
			return err
		}
		e.id = membership.ServerOf(r.ReplicaID)
	}
	return e.Restore(record)
}

// recoverGroup applies a persisted replica's whole log. The commit index is of no use: a follower
// learns of a commit after the client does, and the WAL rarely records it.
func (e *Engine) recoverGroup(n int) (RecoveredGroup, error) {
	replica := &e.persisted[n]
	g := RecoveredGroup{store: e.cfg.Store}
	// A new replica's log has no base until its first snapshot is installed.
	if replica.store.State == storeEmpty || replica.base.Index == 0 || replica.corruption != nil {
		g.clearShards(n) // the WAL may still have the contents of an earlier replica
		for i := range e.groups {
			// The group's own clock is unknown. The fastest one is safest for its revisions.
			g.clockOffset = max(g.clockOffset, e.groups[i].clock.persistedOffset)
		}
		return g, nil
	}
	g.State = GroupRecovered
	if replica.store.State == storeDiverged {
		g.State = GroupDiverged
	}
	g.Server = e.nameOf(membership.ServerOf(replica.id))
	g.clockOffset = e.groups[n].clock.persistedOffset
	g.last = replica.base.position
	for _, entry := range replica.entries {
		g.last = positionOf(entry)
		if err := forEachStoreRecord(entry, g.store.Restore); err != nil {
			return g, fmt.Errorf("apply entry %d: %w", entry.GetIndex(), err)
		}
	}
	return g, nil
}

// Membership returns the latest membership that a survivor knows.
func (r *Recovery) Membership() membership.Membership { return r.members }

// Groups returns the outcome for each group.
func (r *Recovery) Groups() [Groups]RecoveredGroup { return r.groups }

// EmitRecords emits the recovered data as the records of a standalone store, whose clock reads now
// (Unix ms). At least one survivor must have been added.
func (r *Recovery) EmitRecords(now int64, emit func(record []byte) error) (err error) {
	for n, g := range r.groups {
		for shard := range shardsPerGroup {
			g.store.Snapshot(n*shardsPerGroup+shard, func(record []byte) {
				if err == nil {
					record, err = store.Rebase(record, now, g.clockOffset)
				}
				if err == nil {
					err = emit(record)
				}
			})
		}
	}
	return err
}
