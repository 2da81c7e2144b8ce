// Package cluster replicates the store across nodes with Raft.
//
// # Model
//
// The store's 256 shards are divided among [Groups] Raft groups (go.etcd.io/raft/v3), each with up
// to three voters. The log replicates effects rather than commands: the leader executes a command
// against its store immediately and proposes the resulting records. The response is withheld until
// every record that it depends on is committed. Followers only replay records.
//
//	Executor  routes a command to the leader of its keys, local or remote
//	Engine    runs this node's replicas, which share an event loop, a WAL and peer connections
//	group     holds one replica's Raft state, unproposed records and waiting responses
//
// Time, network and disk are injected, so that tests can simulate a cluster deterministically. The
// event loop has no dedicated goroutine: whichever goroutine posts an event runs the loop, unless
// it is already running.
//
// # Expiry
//
// Replicas change only through the log. Only a leader expires or evicts entries, and it logs each
// removal. A follower retains an entry until that record arrives, regardless of its own clock.
//
// # Leader leases
//
// A leader that holds a lease serves reads without contacting a quorum. The lease starts at the
// send time of a heartbeat that a quorum acknowledges, and is two ticks shorter than the election
// timeout, so no other leader can be elected during it. A leadership transfer revokes the lease.
//
// # Diverged replicas
//
// Because a leader executes before it commits, it may step down with writes that are in no log.
// Its replica has then diverged. It withholds acknowledgments and does not campaign until it has
// installed a snapshot from the new leader. If no other replica can win an election, it campaigns
// after a delay, replicates its log to another voter and transfers leadership. As a last resort it
// proposes the full contents of its shards, which commits the writes whose outcome was unknown.
//
// If a replica's log is lost or corrupt, or Raft panics, the node rejoins the group under a new
// replica ID.
//
// # Guarantees
//
//   - Acknowledged writes are durable as long as a quorum of the group's voters retains its data.
//   - A group has one active leader at a time, and reads never return uncommitted writes.
//   - An error that wraps command.ErrUnavailable means that the command had no effect.
//
// # Does not guarantee
//
//   - Unconditional cache writes are replicated asynchronously and may be lost if the leader fails.
//
// # Lock order
//
// Engine.mu, then a store shard, then proposalBuffer.mu.
package cluster
