// Package cluster decides commands when several hosts form one store.
//
// # Model
//
// The store's 256 shards are divided into [Groups] groups. Each group is a replicated log, kept by
// etcd's raft core (go.etcd.io/raft/v3) on up to three hosts, the voters. One of them is the leader
// of the group. The leader applies a command to its own store at once. The records that the store
// makes of the change are the entries of the log. The client gets its answer when a majority of the
// voters has the last record that the answer depends on. Followers restore the records. They run no
// commands.
//
//	Executor   finds the leader for a command's keys and asks it, here or on another host
//	Engine    this host's replicas: one event loop, one log on disk, one connection per peer
//	group     one replica: raft's state, records that are not proposed yet, and waiting answers
//
// An Engine reads no clock and draws no random numbers: time, network and disk are passed in. It
// has no event loop goroutine either. The goroutine that brings an event also handles it, unless
// another goroutine is handling events already. Then that one takes the new event too.
//
// # Expiry
//
// Replicas change only through the log. Only a leader expires or evicts entries, and it logs each
// removal. A follower keeps an entry until that record arrives, whatever its own clock says.
//
// # Leases
//
// While its lease lasts, a leader answers reads without asking the other voters. The lease begins
// when the leader sends a heartbeat that a majority then answers. It lasts an election timeout less
// two ticks. No other leader can be elected in that time. A leader that has tried to hand over its
// group has no lease.
//
// # Spoiled replicas
//
// A leader that loses its group may have applied changes that are in no log. Its replica is then
// spoiled. It acknowledges no entries and does not stand for election until it has copied the
// group's shards from the new leader. If no other replica can lead, the spoiled one stands for
// election after a while, sends its log to another voter, and hands over the lead. Only if that
// fails, it writes its whole shards to the log. Changes with an unknown outcome then count as done.
//
// If the log of a replica is lost or damaged, or its raft core panics, the host joins the group
// again with a new replica id.
//
// # Guarantees
//
//   - Acknowledged changes are kept as long as a majority of the group's voters keeps its data.
//   - One leader at a time decides commands. An answer never shows a change that can still be lost.
//   - An error that wraps command.ErrUnavailable means that nothing was done.
//
// # Does not guarantee
//
//   - That a plain write of a cache value survives the failure of its leader: the client does not
//     wait for a majority.
//
// # Lock order
//
// Engine.mu, then a shard of the store, then the mutex of group.pending.
package cluster
