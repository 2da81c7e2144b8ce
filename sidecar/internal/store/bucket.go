package store

import (
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/container"
)

// bucket holds a shard's values for one keyspace. A flush drops the bucket in one operation.
//
// Invariant: between commands, a bucket is in its shard if and only if it has values.
type bucket struct {
	deadline // earliest expiry among the values
	name     command.Keyspace
	values   container.Index[value]

	// Each value is in at most one of these heaps; see heapOf.
	evictable [tierCount]valueHeap // all evictable values, so that they can also be sampled
	expiring  valueHeap            // the other values that have a TTL

	bytes            int64            // estimated memory of the bucket and its values
	unevictableBytes int64            // the part of bytes that unevictable values use
	tierBytes        [tierCount]int64 // the part of bytes that each tier uses; 0 for ordinaryTier
	ttlCount         int              // values with a TTL
	listIndex        int              // index into shard.bucketList
}

type valueHeap = container.Heap[value, byExpiry]

type byExpiry struct{}

func (byExpiry) Place(v value) *uint32 { return &v.HeapPlace }

func (byExpiry) Priority(v value) int64 {
	if v.ExpiresAt == 0 {
		return math.MaxInt64
	}
	return v.ExpiresAt
}

// IndexKey implements container.Keyed.
func (b *bucket) IndexKey() string { return b.name.Bucket }

// expire drops one expired value.
func (b *bucket) expire(sh *shard, _ int64) { sh.expireValue(b, b.nextToExpire()) }

// nextToExpire returns the value with the earliest deadline, or nil if none has a TTL.
func (b *bucket) nextToExpire() (next value) {
	for _, h := range [...]valueHeap{b.evictable[ordinaryTier], b.evictable[expiringLastTier], b.evictable[lastTier], b.expiring} {
		hasDeadline := len(h) > 0 && h[0].ExpiresAt != 0
		if hasDeadline && (next.IsNil() || h[0].ExpiresAt < next.ExpiresAt) {
			next = h[0]
		}
	}
	return next
}

// lookupBucket returns the command's bucket, or nil if it has no values.
func (sh *shard) lookupBucket(c *command.Header) *bucket {
	if sh.recentBucket == nil || sh.recentBucket.name.Bucket != c.Keyspace.Bucket {
		sh.recentBucket = sh.buckets.Get(c.Keyspace.Bucket)
	}
	return sh.recentBucket
}

// ensureBucket returns the command's bucket, creating it if necessary.
func (sh *shard) ensureBucket(c *command.Header) *bucket {
	b := sh.lookupBucket(c)
	if b == nil {
		b = &bucket{name: c.Keyspace, listIndex: len(sh.bucketList), bytes: bucketCost(c.Keyspace.Bucket)}
		sh.chargeClass(command.EvictableValues, b.bytes)
		sh.buckets.Insert(b)
		sh.bucketList = append(sh.bucketList, b)
		for tier := range tierCount {
			sh.bucketWeights[tier] = sh.bucketWeights[tier].appendZero()
		}
	}
	return b
}

// dropBucket removes a bucket with all its values.
func (sh *shard) dropBucket(b *bucket) {
	sh.updateBucket(b, func() { *b = bucket{deadline: b.deadline, name: b.name, listIndex: b.listIndex} })
	sh.buckets.Remove(b)
	sh.recentBucket = nil
	sh.bucketList = swapRemove(sh.bucketList, b.listIndex)
	for tier := range tierCount {
		sh.bucketWeights[tier] = container.Shrink(sh.bucketWeights[tier][:len(sh.bucketList)])
		if b.listIndex < len(sh.bucketList) {
			moved := sh.bucketList[b.listIndex]
			moved.listIndex = b.listIndex
			sh.bucketWeights[tier].add(moved.listIndex, len(moved.evictable[tier]))
		}
	}
}

// swapRemove removes list[i] by moving the last element into its position.
func swapRemove[T any](list []*T, i int) []*T {
	last := len(list) - 1
	list[i], list[last] = list[last], nil
	return container.Shrink(list[:last])
}

// charges returns the memory that is charged for the bucket. Its own overhead can be reclaimed only
// by evicting all of its values.
func (b *bucket) charges() (evictable, unevictable int64) {
	if b.unevictableBytes == 0 {
		return b.bytes, 0
	}
	unevictable = b.unevictableBytes + bucketCost(b.name.Bucket)
	return b.bytes - unevictable, unevictable
}

// updateBucket runs change, and then brings the shard's charges, counts and deadlines up to date.
func (sh *shard) updateBucket(b *bucket, change func()) {
	evictableBefore, unevictableBefore := b.charges()
	valuesBefore, heapsBefore, tiersBefore := b.values.Len(), b.evictable, b.tierBytes
	change()
	evictable, unevictable := b.charges()
	sh.chargeClass(command.EvictableValues, evictable-evictableBefore)
	sh.chargeClass(command.UnevictableValues, unevictable-unevictableBefore)
	if added := b.values.Len() - valuesBefore; added != 0 {
		sh.valueCount += added
		sh.addFreeNameBytes(int64(added) * freeNameBytes(b.name))
	}
	for tier := range tierCount {
		if added := len(b.evictable[tier]) - len(heapsBefore[tier]); added != 0 {
			sh.bucketWeights[tier].add(b.listIndex, added)
			sh.evictableCount(tier).Add(int64(added))
		}
		if added := b.tierBytes[tier] - tiersBefore[tier]; added != 0 {
			sh.addTierBytes(tier, added)
		}
	}
	sh.bucketDeadlines.schedule(b, b.nextToExpire().deadlineOr(0))
}

// heapOf returns the heap in which a value belongs, or nil.
func (sh *shard) heapOf(b *bucket, v value) *valueHeap {
	switch {
	case sh.classOf(v) == command.EvictableValues:
		return &b.evictable[v.tier()]
	case v.ExpiresAt != 0:
		return &b.expiring
	}
	return nil
}

// trackValue adds a value to the heaps and totals of its bucket. Its cost, class and expiry must not
// change until untrackValue. Both must be called within updateBucket.
func (sh *shard) trackValue(b *bucket, v value) {
	sh.addToTotals(b, v, 1)
	if h := sh.heapOf(b, v); h != nil {
		h.Update(v)
	}
}

func (sh *shard) untrackValue(b *bucket, v value) {
	sh.addToTotals(b, v, -1)
	if h := sh.heapOf(b, v); h != nil {
		h.Remove(v)
	}
}

func (sh *shard) addToTotals(b *bucket, v value, times int) {
	cost := int64(times) * chargeOf(b.name, v)
	b.bytes += cost
	if sh.classOf(v) == command.UnevictableValues {
		b.unevictableBytes += cost
	}
	if tier := v.tier(); tier != ordinaryTier {
		b.tierBytes[tier] += cost
	}
	if v.ExpiresAt != 0 {
		b.ttlCount += times
	}
}

// insertValue stores v, whose key is absent, in the command's bucket.
func (sh *shard) insertValue(c *command.Header, v value) {
	v.LastAccess = uint32(c.Now / 1000)
	v.CachedSeconds = 0
	b := sh.ensureBucket(c)
	sh.updateBucket(b, func() {
		b.values.Insert(v)
		sh.trackValue(b, v)
	})
}

// putValue stores v in the command's bucket. old is the value that has its key, or nil.
func (sh *shard) putValue(c *command.Header, old, v value) {
	if old.IsNil() {
		sh.insertValue(c, v)
		return
	}
	v.LastAccess = old.LastAccess
	v.CachedSeconds = old.CachedSeconds
	b := sh.lookupBucket(c)
	sh.updateBucket(b, func() { sh.retrackValue(b, old, v) })
	b.values.Replace(old, v)
}

// retrackValue is untrackValue of old and trackValue of v, which takes its place if they share a heap.
func (sh *shard) retrackValue(b *bucket, old, v value) {
	if h := sh.heapOf(b, old); h != nil && h == sh.heapOf(b, v) {
		sh.addToTotals(b, old, -1)
		sh.addToTotals(b, v, 1)
		h.Replace(old, v)
		return
	}
	sh.untrackValue(b, old)
	sh.trackValue(b, v)
}

// updateValue runs change, which may alter the cost and the expiry of v.
func (sh *shard) updateValue(b *bucket, v value, change func()) {
	sh.updateBucket(b, func() {
		sh.untrackValue(b, v)
		change()
		sh.trackValue(b, v)
	})
}

// setExpiry sets when a value expires; 0 means never.
func (sh *shard) setExpiry(b *bucket, v value, at int64) {
	sh.updateValue(b, v, func() { v.ExpiresAt = at })
}

// unlinkValue removes a value. That can relocate the bucket's other values, so the caller must look
// those up again.
func (sh *shard) unlinkValue(b *bucket, v value) {
	if b.values.Len() == 1 && b.values.Get(v.Key()) == v {
		sh.dropBucket(b)
		return
	}
	sh.updateBucket(b, func() {
		b.values.RemoveAndRelocate(v, func(survivor value) value {
			moved := survivor.relocate()
			sh.retrackValue(b, survivor, moved)
			return moved
		})
		sh.untrackValue(b, v)
	})
}
