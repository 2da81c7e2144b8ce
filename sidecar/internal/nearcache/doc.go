// Package nearcache keeps recently read strings in shared memory, from which the PHP extension
// reads them without a system call and the daemon serves its other clients.
//
// Every key maps to three counters: its own, its bucket's and its group's. An entry records their
// sum from before the store was read, and a change increments one of them before anybody can
// observe it. An entry whose sum still matches is therefore current, however it raced with writes.
//
// Only the daemon writes a region, one per tenant, so clients can neither block nor corrupt each other, as a
// killed worker does with APCu. Entries are immutable and live in a ring, which needs no allocator. A key is
// cached at its second read without a change in between, so scans and counters do not displace hot keys. A
// standalone daemon samples large batches, whose keys need a third read. An entry lasts at most 30 s, and not
// beyond its key's TTL. Hits bypass the rate limit, and are not uses for eviction. Deleted values stay readable
// by the tenant's clients until they are overwritten.
//
// The rest of this comment specifies a reader, such as phpext-shim/src/client/region.c. If any check fails,
// it uses the socket: it never waits and never retries.
//
// # Attaching
//
// If the response to hello has near_cache, a client sends cache.attach, with no other request in flight. It
// should first have read a value, because the first attach creates the region. If size is positive, the first
// byte of the response carries a memfd, sealed against writing and resizing. The client checks its size, maps
// it with PROT_READ and MAP_SHARED, and closes it. The mapping belongs to that connection. If size is 0, or
// after an error, it may attach again after some seconds.
//
// Times are milliseconds of the daemon's CLOCK_BOOTTIME. A client may be in another time namespace, so it reads
// its own just before it sends the request, and from then on computes
//
//	now = own_clock_ms + (now_ms + 1 - own_clock_ms_before_attach)
//
// This errs by at most the round trip, and only toward early expiry. A slow attach should be repeated later.
// Clients count one hit per key, and send the count in a cache.report notification, with a later request.
//
// # Layout
//
// Integers have the host's byte order and are naturally aligned. A client copies the constant fields when it
// attaches, and ignores a region of another version.
//
//	0            u32                      magic = 0x434e4343
//	4            u32                      version = 1
//	8            u64                      size of the region
//	16           u64                      index_sets, a power of two
//	24           u64                      ring_offset = 266240 + 32 * index_sets
//	32           u64                      ring_size = size - ring_offset, a multiple of 8
//	64           atomic u32               owner
//	128          atomic u64               head
//	256          atomic i64[32]           lease_expiry, by group; INT64_MAX if standalone
//	512          atomic u32[32]           group_counters
//	1024         atomic u32[256]          bucket_counters
//	4096         atomic u32[65536]        key_counters
//	266240       atomic u64[index_sets*4] the index
//	ring_offset  bytes                    the ring
//
// The region is live while (owner & 0x3fffffff) != 0. The word is a robust futex, so the kernel clears those
// bits when the daemon dies, before a successor can lock the data directory; a heartbeat would be late. A dead
// region never becomes live again.
//
// The index uses 64-bit wrapping arithmetic, with K = 0x9e3779b97f4a7c15:
//
//	mix(h, s):  h = (h ^ length(s)) * K
//	            for each 8 bytes of s as a little-endian w, the last padded with zeros:
//	                h = (h ^ w) * K
//	                h = h ^ (h >> 32)
//	            return h
//
//	hash = mix(mix(0, bucket), key) * K
//	tag  = hash >> 56
//	set  = (hash >> 24) & (index_sets - 1)
//
// bucket is the request's parameter as sent. A set has four slots, each 0 or (position / 8) << 8 | tag.
//
// A position counts bytes and never wraps; its entry starts at ring_offset + position % ring_size. Entries are
// aligned to 8 bytes and never straddle the end of the ring. The daemon advances head before it overwrites
// anything, so an entry is intact while head - position <= ring_size (unsigned). It stores the slot last.
//
//	0   i64    expires_at
//	8   u32    sum of its three counters, modulo 2^32
//	12  u32    value_length, at most 1048576
//	16  u16    key_length
//	18  u16    index into key_counters
//	20  u8     bucket_length
//	21  u8     index into bucket_counters
//	22  u8     group, less than 32
//	23  u8     found: 1 for a string, 0 for a missing key
//	24  bytes  the bucket, the key and the uncompressed value, without padding
//
// # Reading
//
// An entry can be overwritten at any moment, so a reader copies its header once, and uses only the copy.
//
//  1. For each slot of the set (acquire load) that is not 0 and has the tag: skip it if head - position >
//     ring_size. Copy the header. Skip it unless the whole entry lies within the ring, its fields are within
//     their limits, and its bucket and key are those requested. A key has at most one entry.
//  2. Copy the value. To avoid copying a stale one, step 4 may also run before this one.
//  3. Issue an acquire fence, load head, and fail if head - position > ring_size.
//  4. With acquire loads and in this order, fail unless: now < expires_at and now < lease_expiry[group]; the
//     three counters add up to sum; the region is live. The counters follow the lease, because the daemon
//     increments the group's counter before it publishes a lease that follows a gap.
//
// A multi-key read runs step 1 for every key before step 4 for any, so all hits were current at one instant. A
// client must not read the region while one of its own writes is unacknowledged, even after a timeout.
package nearcache
