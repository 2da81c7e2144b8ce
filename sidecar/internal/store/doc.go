// Package store implements the in-memory state machine for values, sessions and locks.
//
// [Store.Apply] is deterministic: time and randomness are inputs of each command, and the store
// performs no I/O. Every change is emitted as a record, which [Store.Restore] replays for crash
// recovery and replication. All timestamps are Unix milliseconds.
//
// # Sharding and concurrency
//
// A key belongs to a keyspace, which is one bucket of one tenant. Each tenant has its own 256
// shards, so tenants do not contend for shard mutexes. The shard depends only on the key.
//
// A single-key command is one critical section under its shard's mutex. Flushes, renames and
// batches lock several shards, always in the same order. Commands that iterate over many entries
// unlock the shard periodically (see [Call.Yield]). Record and snapshot callbacks run
// with the shard locked and must not call back into the store.
//
// A shard keeps its entries in the indexes and heaps of package container, and its values in the form
// that package layout defines. Go maps take far more memory, and their iteration cannot be resumed.
// A value is charged by its lengths alone, so replicas agree however it came about.
//
// # Revisions
//
// Fencing tokens and value versions come from a strictly increasing 63-bit revision counter per
// shard. The counter is a hybrid logical clock (Kulkarni et al., 2014): a revision is at least the
// command's time shifted left by 16 bits, so revisions keep increasing even after a restart that
// loses all state.
//
// A session's latest grant is retained for an hour after its lease expires. Older grants are reduced to
// a high-water mark, below which writes are rejected, so fencing takes bounded memory.
//
// # Expiry
//
// Each expiry has its own record, because one for "everything before T" would take unbounded time to
// apply. A read that finds its key expired logs the removal too, or a new leader whose clock is behind
// could renew it. A command reads the time after it has locked its shard, from the clock of that shard's
// group, or a delayed renewal could shorten a lease that its retry had extended.
//
// # Eviction
//
// Any client can create sessions, so a store that never evicts some kind of anonymous session can be
// filled with it, and then refuses logins. The store therefore evicts like allkeys-lru, and uses what
// clients state to choose better victims; budget.go has the shares. A write that does not fit evicts:
//
//  1. Tombstones. Late writes stay fenced by the purge watermark and the session's first revision.
//  2. The least recently used entry of the classes that exceed their share, from the largest tenant.
//     While values exceed theirs, they compete only with probationary sessions, so a crawler that fills
//     the cache logs nobody out. Sessions are ordered exactly, and values are sampled.
//  3. Values within their share, for a small write. Otherwise a few slow requests with large sessions
//     could lock everything evictable, and block logins.
//
// The shares are small, because a fixed division protects data that nobody uses. Protected sessions are
// never demoted: their overflow competes by age, which needs no write to replicate. Only the leader knows
// about reads, so a failover or a restart orders entries by their last lock or write.
//
// A leader evicts only from its own groups, so servers ask all leaders to keep some headroom. A write that
// finds nothing to evict there may exceed the limit until the others have made room.
//
// # Watches
//
// Revisions cannot implement WATCH: missing keys share theirs, and a TTL change keeps it. Each shard has a
// bounded table of keys that were not written since they were watched, and a missing entry aborts the
// transaction. The table is neither journaled nor replicated, so disconnects and failures need no cleanup.
//
// # Fills
//
// A Set that copies data from elsewhere is refused if another client has invalidated its key since the
// data was read. Facebook's memcache grants a lease with each miss for that, but a miss in the near cache
// never reaches the store. So the client states a time, and each shard logs its recent invalidations.
//
// # Guarantees
//
//   - An exclusive lock has at most one holder.
//   - Release, renewal and commit verify the full lock token and take effect atomically.
//   - A session write is rejected if another client has since acquired the lock, if the session was
//     destroyed after it was read, or if the history needed to rule this out has been purged.
//   - Locks and locked sessions are never evicted.
//
// Listings and scans visit one shard at a time and are not point-in-time snapshots.
package store
