// Package journal persists a store as a write-ahead log of segments, compacted by snapshots. It
// also implements backup, restore, verification, repair, and the conversion of a cluster
// server's directory.
//
// # Model
//
// The store emits a record for each change while it holds the shard lock, so the records of a key
// are ordered. [Journal.Commit] returns once they are written to the kernel, or synced if the
// policy is [Always]. Concurrent commits share one write and one fsync (group commit). With [State],
// [Local] then waits for a sync of the changes that the store reports as state.
//
//	DIR/LOCK                       locked by the daemon that uses the directory
//	DIR/journal-0000000000000007   a segment
//	DIR/snapshot-0000000000000007  the whole store; replayed before segments 7 and up
//	DIR/SYNCED                     watermark: the position of the last fsync
//	DIR/CLOCK                      relates the times in the records to the host's clocks
//	DIR/CACHE                      tells the next run whether writes may be missing
//	DIR/RUNNING                    tells a copy that it was made while the daemon ran
//	DIR/RESERVE                    disk space for the next snapshot
//
// A [Journal] consists of a writer, which appends to the active segment, and a compactor, which
// writes snapshots. Every startup creates a new segment.
//
// # Guarantees
//
//   - Committed writes survive a process crash. A power failure loses nothing with [Always], and
//     at most one second plus the duration of an fsync with [EverySec]. With [State], it loses no
//     state that Local has reported or revealed, unless the disk was slow at that moment.
//   - Open drops the cache entries if writes may be missing: after a restore, a repair, a crash of the
//     host, or a run that ended while the journal was not writable.
//   - A copy of a running standalone daemon's directory opens like a restored backup, or is refused if it
//     has missed a file.
//   - Files that are deleted while the journal is open are written again within a tick.
//   - [Local] does not reveal a change before it is committed, unless the journal is not writable.
//   - Beyond the watermark, pages and whole segments may be lost in any order. Open keeps the
//     records before the first gap there, and drops the rest with a warning. Any other corruption
//     or missing file is an error that names the file, the offset and the repair command. A
//     cluster node may instead recover from other replicas.
//   - With [EverySec] and [State], Commit never waits for an fsync, even during a snapshot.
//   - Disk use follows the live data, and a full disk recovers once enough of it has expired.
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
//   - The watermark reaches the disk up to one tick after the data. If the power fails in between,
//     corruption of that data is mistaken for a gap, or for padding if it leaves only zeros.
//   - The reserve needs fallocate(2), and guarantees less on a copy-on-write file system.
//   - Durability depends on the disk honoring fsync.
//   - Encryption does not prevent rollback: an attacker with write access can truncate a file or
//     substitute an older one.
//
// # Format
//
// The journal frames each record itself, with a marker, a length and a CRC-32C. tidwall/wal has no
// checksums, and keeps appending after a torn record. Records describe state rather than commands, so a
// snapshot can run beside writes. Each encrypted file has its own key, from a random salt, and only one
// process ever writes to it, so no nonce has to survive a restart. Checksums cover the salt, so user data
// cannot be crafted to look like a record.
//
// The kernel writes unsynced pages in any order, and a file's contents cannot tell the resulting gap from
// corruption. The watermark does. It also lets rotation run without blocking writers: it enters a new
// segment only once the previous one is synced. Without a valid watermark, only a torn last record is
// dropped. At startup, the unsynced part is written again before it is synced, because after a failed
// fsync it may exist only in the page cache.
//
// # Padding
//
// Syncing an append also commits the file system's own journal. Where clients wait for syncs, the writer
// therefore puts zeros ahead of the records, overwrites them and calls fdatasync, as PostgreSQL does.
// fallocate gains little, because the first write to each block changes metadata too. Replay accepts
// padding even after a trailer, because a power failure can keep the trailer but undo the truncation.
// Zeros before the watermark are corruption, and zeros that other data follows are a gap.
//
// # Waiting
//
// A change is in the store before it is in the journal, so a response waits for the pending records of
// its keys. Statistics, listings of locks and sessions, and backups never wait. A connection commits its
// changes of values once, before it flushes their responses. Locks cannot be deferred like that, because
// the lock manager acts on whether a grant was persisted.
//
// Writes are ordinary system calls, although each wakes Go's monitor thread in an idle daemon. That
// thread keeps the daemon running while a write blocks. With a raw call or a mapped segment, a frozen
// file system would stop the whole process at the next garbage collection. RWF_NOWAIT blocks there too,
// and a ring in shared memory does not survive the replacement of a container.
//
// # Disk space
//
// Only a snapshot frees space, and writing it needs space first. It is therefore written into RESERVE,
// which is then renamed; deleting the reserve first would let other writes take its place. The next
// reserve grows before each superseded file is deleted, so a crash in between leaves room for a smaller
// snapshot. A replica can remove expired entries only through its log, so on a full disk it shrinks the
// reserve to make room for that log.
//
// # Repair
//
// Truncating at the first corruption undoes later logouts and grants, and skipping it undoes those that
// it contained. Repair replays every intact frame and assumes the worst of the rest. After a gap in a
// segment, a session survives only if a later record has its data. A snapshot has each entry once, so a
// gap there makes no other entry stale. Any gap may hide a grant, so named locks are suspended.
package journal
