// Package journal executes commands on one host ([Local]) and makes the store durable in one
// directory. It writes the store's records to a log of segments, and replaces old segments by
// snapshots.
//
// # Model
//
// The store hands over a record of each change while it holds the shard of the entry. So the
// records of one key are in the order of its changes. Commit returns when all changes of the
// caller's command are written to the kernel, or to the disk when Fsync is Always. Commits that run
// at the same time share one write and one fsync.
//
//	DIR/LOCK                      held by the daemon that uses the directory
//	DIR/journal-0000000000000007  a segment: a head, records, and an end mark in all but the last
//	DIR/snapshot-0000000000000007 all entries; segment 7 and later segments complete it
//	DIR/SYNCED                    how much of the journal is on the disk; written after each fsync
//
// Each start begins a new segment, so the journal never appends to a file of another process.
//
// # Guarantees
//
//   - Committed changes survive the death of the process. A loss of power loses nothing with
//     Always. With EverySec it loses at most the last second and the time of one fsync.
//   - A crash can cut off the last record of the last segment. If SYNCED does not say that this
//     record was on the disk, Open drops it and logs a warning. Open refuses any other damage and
//     any missing file. Its error names the file, the offset and the command that repairs it.
//   - The journal follows no symbolic link inside DIR. It refuses a DIR whose files other users can
//     replace.
//   - When the disk fails or is full, Ready returns an error until a retry succeeds. The retry also
//     writes the records that were taken before. After a failed fsync the journal no longer trusts
//     the old files: only a snapshot in new files ends the failure.
//   - With Keys, records are encrypted by AES-256-GCM. Each file has its own key, derived from the
//     key that the file names and a random salt. No nonce is used twice. A missing key and a
//     damaged file give different errors.
//
// # Does not guarantee
//
//   - That a command whose Commit failed did not happen: its outcome is unknown.
//   - Protection from a disk that loses data after it confirmed the write.
//   - Integrity against an attacker who can change the files: encryption keeps data secret, but the
//     attacker can cut off the end of a file or put an older file in its place.
package journal
