// Package journal persists a store as a write-ahead log of segments, compacted by snapshots. It
// also implements backup, restore, verification, repair, and the conversion of a cluster
// server's directory.
//
// # Model
//
// The store emits a record for each change while it holds the shard lock, so the records of a key
// are ordered. [Journal.Commit] returns once they are written to the kernel, or synced if the
// policy is [Always]. Concurrent commits share one write and one fsync (group commit).
//
//	DIR/LOCK                       locked by the daemon that uses the directory
//	DIR/journal-0000000000000007   a segment
//	DIR/snapshot-0000000000000007  the whole store; replayed before segments 7 and up
//	DIR/SYNCED                     watermark: the position of the last fsync
//	DIR/CLOCK                      relates the times in the records to the host's clocks
//
// Every startup creates a new segment.
//
// # Guarantees
//
//   - Committed writes survive a process crash. A power failure loses nothing with [Always], and
//     at most one second plus the duration of an fsync with [EverySec].
//   - Open drops a torn write at the end of the last segment, with a warning, if it lies beyond
//     the watermark. Any other corruption or missing file is an error that names the file, the
//     offset and the repair command. A cluster node may instead recover from other replicas.
//   - Symbolic links inside DIR are never followed, and DIR is rejected if other users could
//     replace its files.
//   - After an I/O error, [Journal.Ready] fails until a retry has written the buffered records.
//     After a failed fsync, only a new snapshot makes the journal writable again.
//   - With [Keys], records are encrypted with AES-256-GCM under a per-file key, and no nonce is
//     reused. A missing key is never reported as corruption.
//
// # Limitations
//
//   - The outcome of a write whose Commit failed is unknown.
//   - Durability depends on the disk honoring fsync.
//   - Encryption does not prevent rollback: an attacker with write access can truncate a file or
//     substitute an older one.
package journal
