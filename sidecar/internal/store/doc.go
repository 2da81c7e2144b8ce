// Package store keeps the state of coatcheck in memory: values, sessions, locks and their fences.
//
// The store is a deterministic state machine with one entry point, [Store.Apply]. Each command
// brings the time and the random tokens. The store owns no clock and does no I/O. The same
// commands on one key in the same order give the same results.
//
// # Model
//
// A key belongs to a keyspace, which is one bucket of one tenant. Each tenant has 256 shards of its
// own, so one tenant never waits for the work of another. A hash of the key alone chooses the
// shard, so a session and its lock share a shard.
//
// A command on one key is one critical section under the mutex of its shard. The store holds no
// mutex while it calls other packages, except for the functions of OnChange, OnCopy, Snapshot and
// Copy. Only a flush, a rename and a batch hold several shards, and they always lock them in the
// same order. A command that looks at many entries releases the shard after every few hundred of
// them (see [command.Header.Yield]).
//
// # Fences and versions
//
// The fence of a lock and the version of a value are stamps. Each shard issues stamps: 63-bit
// numbers that always grow. A stamp is never lower than the command's time in milliseconds shifted
// left by 16 bits, so stamps keep growing after a restart that lost the state. This is a hybrid
// logical clock (Kulkarni and others, 2014) with the counter in the low bits.
//
// # Guarantees
//
//   - While a client holds a lock, no other client gets it.
//   - Release, renewal and commit compare the whole token and act in the same step.
//   - A session write is refused, and changes nothing, if another client got the lock since, or if
//     the session was destroyed after it was read. A write is also refused if the store no longer
//     remembers enough to decide (see shard.forgotten).
//
// # Does not guarantee
//
//   - That a listing or a scan is a snapshot: it visits one shard after another.
package store
