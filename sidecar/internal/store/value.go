package store

import (
	"bytes"
	"crypto/subtle"
	"math"
	"math/big"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/container"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/layout"
)

func (v value) expired(now int64) bool { return v.ExpiresAt != 0 && v.ExpiresAt <= now }

// length returns the uncompressed length of a string.
func (v value) length() int {
	r := v.rawResponse()
	return r.Len()
}

// deleteValue removes a value at a new revision and emits a record.
func (sh *shard) deleteValue(b *bucket, v value, now int64) { sh.emitRecord(sh.removeValue(b, v, now)) }

// removeValue is like deleteValue, but returns the record.
func (sh *shard) removeValue(b *bucket, v value, now int64) record {
	r := v.record(b.name, recValueDelete)
	r.revision = sh.nextRevision(now)
	sh.removalRevisions[removalSlot(v.Key())] = r.revision
	sh.unlinkValue(b, v)
	return r
}

const removalSlots = 16

// removalSlot returns the key's index into shard.removalRevisions.
func removalSlot(key string) uint64 { return xxhash.Sum64String(key) % removalSlots }

// peekValue is like lookupValue but ignores expiry and does not count as an access.
func (sh *shard) peekValue(c *command.Header) value {
	if b := sh.lookupBucket(c); b != nil {
		return b.values.Get(stringOf(c.Key))
	}
	return value{}
}

// lookupValue returns the value of the command's key, or nil if it is missing or expired.
func (sh *shard) lookupValue(c *command.Header) value {
	v := sh.peekValue(c)
	if v.IsNil() {
		return value{}
	}
	if v.expired(c.Now) {
		sh.expireValue(sh.lookupBucket(c), v)
		return value{}
	}
	v.recordAccess(c.Now)
	return v
}

// stringWrite is the new state of a string.
type stringWrite struct {
	data            []byte // see newString
	uncompressedLen int    // 0 if data is not compressed
	expiresAt       int64
	retention       layout.Retention
	isBookkeeping   bool // see command.Set.Bookkeeping
}

func retentionOf(isEvictable, evictsLast bool) layout.Retention {
	switch {
	case !isEvictable:
		return layout.State
	case evictsLast:
		return layout.LastingCacheEntry
	}
	return layout.CacheEntry
}

// maxBookkeepingMillis is the longest lifetime of a value whose writes are disposable. Such a value
// expires about when its host is back from a power failure.
const maxBookkeepingMillis = 60_000

// isDisposable reports whether v, which may be nil, can be lost or return without harm.
func (w *stringWrite) isDisposable(v value, now int64) bool {
	if v.IsNil() || v.IsCacheEntry() {
		return true
	}
	return w.isBookkeeping && v.ExpiresAt != 0 && v.ExpiresAt-now <= maxBookkeepingMillis
}

// deductReplaced deducts the memory of the value that a write replaces, which may be nil.
func (sh *shard) deductReplaced(d demand, keyspace command.Keyspace, old value) demand {
	// A value that ceases to be evictable counts in full toward the limit of its new class.
	if !old.IsNil() && (sh.classOf(old) == d.class || !d.class.IsUnevictable()) {
		d.bytes = max(0, d.bytes-chargeOf(keyspace, old))
	}
	return d
}

// putString stores a string and returns r. If a memory limit would be exceeded, it changes nothing
// and returns a rejection instead.
func (sh *shard) putString(old value, c *command.Header, w stringWrite, r command.Result) command.Result {
	cost := stringCost(len(c.Key), len(w.data), w.uncompressedLen) + nameCost(c.Keyspace)
	need := sh.deductReplaced(demand{class: sh.store.valueClass(w.retention != layout.State, w.expiresAt), bytes: cost}, c.Keyspace, old)
	if !sh.fits(need) {
		return sh.outOfMemory(need)
	}
	v := newString(c.Key, w.data, w.uncompressedLen)
	v.ExpiresAt = w.expiresAt
	v.Retention = w.retention
	v.Revision = sh.nextRevision(c.Now)
	sh.putValue(c, old, v)
	sh.watches.invalidate(c)
	sh.saveValue(v, c, recValue, disposableIf(w.isDisposable(old, c.Now) && w.isDisposable(v, c.Now)))
	return r
}

// deadlineOf returns e on the store's clock, or 0 for no expiry.
func deadlineOf(e command.Expiry, now int64) int64 {
	if e.At == 0 && e.TTLMillis > 0 {
		return saturatingAdd(now, e.TTLMillis)
	}
	if e.WallTime != 0 {
		return shiftTime(e.At, clock.Skew(now, e.WallTime))
	}
	return e.At
}

// readString puts a string into a response, or refuses if it is too large. v may be nil.
func readString(c *command.Header, v value, response *command.ValueResponse) command.Result {
	if v.IsNil() {
		return command.Result{}
	}
	if size := int64(v.length()); c.ExceedsResponseLimit(size) {
		return command.RefuseSize(command.ResponseTooLarge, size)
	}
	*response = v.rawResponse()
	return command.Result{Found: true}
}

// rawResponse returns a string without copying or decompressing it.
func (v value) rawResponse() command.ValueResponse {
	data, tail, uncompressedLen := v.parts()
	return command.ValueResponse{Value: data, UncompressedLen: uncompressedLen, Tail: tail}
}

// deadlineOr returns the value's expiry time, or fallback if v is nil.
func (v value) deadlineOr(fallback int64) int64 {
	if v.IsNil() {
		return fallback
	}
	return v.ExpiresAt
}

// satisfies evaluates the condition of a conditional write. v may be nil.
func (v value) satisfies(condition command.Condition, expected []byte) bool {
	switch condition {
	case command.IfAbsent:
		return v.IsNil()
	case command.IfPresent:
		return !v.IsNil()
	case command.IfEqual:
		return !v.IsNil() && v.equals(expected)
	case command.IfNotEqual:
		return !v.IsNil() && !v.equals(expected)
	}
	return true
}

// maxTokenLen is the length up to which values are compared in constant time, because clients may
// use them as lock tokens.
const maxTokenLen = 255

// equals compares the uncompressed bytes of a value.
func (v value) equals(expected []byte) bool {
	switch {
	case v.hash() != nil || v.length() != len(expected):
		return false
	case len(expected) <= maxTokenLen:
		return subtle.ConstantTimeCompare(v.contents(), expected) == 1
	}
	return bytes.Equal(v.contents(), expected)
}

// contents returns the uncompressed bytes of a string.
func (v value) contents() []byte {
	r := v.rawResponse()
	r.Flatten()
	return r.Value
}

func (sh *shard) get(v value, c *command.Get) command.Result {
	return readString(&c.Header, v, &c.Response)
}

func (sh *shard) strlen(v value, c *command.Strlen) command.Result {
	c.Response.Length = int64(v.length())
	return command.Result{Found: true}
}

func (sh *shard) set(v value, c *command.Set) command.Result {
	isHash := !v.IsNil() && v.hash() != nil
	if isHash && c.ReturnOld || isHash && c.If >= command.IfEqual {
		return command.Refuse(command.WrongType)
	}
	r := command.Result{Found: !v.IsNil()}
	if c.ReturnOld {
		r = readString(&c.Header, v, &c.Response)
	}
	isFill := c.Since != 0
	if !isFill && c.If != command.IfAbsent {
		sh.logKeyInvalidation(&c.Header)
	}
	if r.Status == command.Refused || !v.satisfies(c.If, c.Expected) {
		return r
	}
	if isFill && sh.isOutdated(c) {
		sh.refuseFill(v, c)
		r.Outdated = true
		return r
	}
	w := stringWrite{
		data: c.Compressed, uncompressedLen: len(c.Value),
		expiresAt: deadlineOf(c.Expiry, c.Now), retention: retentionOf(c.Evictable, c.EvictLast), isBookkeeping: c.Bookkeeping,
	}
	if w.data == nil {
		if c.Cloned == nil {
			c.Cloned = cloneUnlessPackable(c.Value, 0)
		}
		w.data = c.Cloned
		w.uncompressedLen = 0
	}
	if c.KeepTTL {
		w.expiresAt = v.deadlineOr(w.expiresAt)
	}
	r.Applied = true
	return sh.putString(v, &c.Header, w, r)
}

// saveValue emits a record for a changed value, or deletes the value if its new deadline has
// passed.
func (sh *shard) saveValue(v value, c *command.Header, kind recordKind, importance Importance) {
	r := v.record(c.Keyspace, kind)
	if v.expired(c.Now) {
		r = sh.removeValue(sh.lookupBucket(c), v, c.Now)
	}
	r.importance = importance
	sh.emitRecord(r)
}

func (sh *shard) del(v value, c *command.Delete) command.Result {
	sh.logKeyInvalidation(&c.Header)
	if v.IsNil() {
		return command.Result{}
	}
	if c.If >= command.IfEqual && v.hash() != nil {
		return command.Refuse(command.WrongType)
	}
	if !v.satisfies(c.If, c.Expected) {
		return command.Result{Found: true}
	}
	sh.deleteValue(sh.lookupBucket(&c.Header), v, c.Now)
	return command.Result{Found: true, Applied: true}
}

func (sh *shard) getDel(v value, c *command.GetDelete) command.Result {
	sh.logKeyInvalidation(&c.Header)
	r := readString(&c.Header, v, &c.Response)
	if r.Found {
		sh.deleteValue(sh.lookupBucket(&c.Header), v, c.Now)
	}
	return r
}

// expire sets the expiry from TTLMillis or At, or clears it. A time in the past deletes the value.
func (sh *shard) expire(v value, c *command.Expire) command.Result {
	if c.ReturnValue && v.hash() != nil {
		return command.Refuse(command.WrongType)
	}
	if !v.satisfies(c.If, c.Expected) || !allowsExpiry(c.When, v.ExpiresAt, deadlineOf(c.Expiry, c.Now)) {
		return command.Result{}
	}
	r := command.Result{Found: true}
	if c.ReturnValue {
		r = readString(&c.Header, v, &c.Response)
	}
	if r.Status == command.Refused {
		return r
	}
	r.Applied = v.ExpiresAt != 0 || c.TTLMillis > 0 || c.At > 0
	if r.Applied {
		sh.watches.invalidate(&c.Header)
	}
	sh.setExpiry(sh.lookupBucket(&c.Header), v, deadlineOf(c.Expiry, c.Now))
	sh.saveValue(v, &c.Header, recValueMeta, disposableIf(v.IsCacheEntry()))
	return r
}

// allowsExpiry reports whether the expiry time at may replace old; 0 means no expiry.
func allowsExpiry(condition command.ExpiryCondition, old, at int64) bool {
	switch condition {
	case command.IfNoExpiry:
		return old == 0
	case command.IfExpiry:
		return old != 0
	case command.IfLater: // no expiry counts as an infinite TTL
		return old != 0 && at > old
	case command.IfSooner:
		return old == 0 || at < old
	case command.IfSoonerExpiry:
		return old != 0 && at < old
	}
	return true
}

// ttlMillis returns the milliseconds until v expires, or -1 if it never expires.
func (v value) ttlMillis(now int64) int64 {
	if v.ExpiresAt == 0 {
		return -1
	}
	return v.ExpiresAt - now
}

func (sh *shard) ttl(v value, c *command.TTL) command.Result {
	c.Response.ExpiresAt = v.ExpiresAt
	c.Response.TTLMillis = v.ttlMillis(c.Now)
	c.Response.IsHash = v.hash() != nil
	return command.Result{Found: true}
}

// maxIntLen is the length of the longest decimal int64, including its sign.
const maxIntLen = 20

// ParseInt parses a decimal int64 with the strict syntax of Redis: an optional minus sign, and no
// plus sign, leading zeros or whitespace. It reports whether b is valid.
func ParseInt(b []byte) (int64, bool) {
	digits, negative := b, len(b) > 0 && b[0] == '-'
	if negative {
		digits = b[1:]
	}
	if len(digits) == 0 || len(digits) >= maxIntLen || digits[0] == '0' && (len(digits) > 1 || negative) {
		return 0, false
	}
	var n uint64
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + uint64(c-'0')
	}
	if negative {
		return -int64(n), n <= -math.MinInt64
	}
	return int64(n), n <= math.MaxInt64
}

// addInteger parses old and adds delta. A missing value counts as 0.
func addInteger(old []byte, exists bool, delta int64) (int64, command.Reason) {
	n, ok := int64(0), true
	if exists {
		n, ok = ParseInt(old)
	}
	switch sum := n + delta; {
	case !ok:
		return 0, command.NotInteger
	case (sum > n) != (delta > 0) && delta != 0:
		return 0, command.Overflow
	default:
		return sum, command.NoReason
	}
}

func (sh *shard) incr(v value, c *command.Incr) command.Result {
	var old []byte
	switch {
	case v.IsNil() && c.MustExist:
		return command.Result{}
	case !v.IsNil() && v.length() <= maxIntLen:
		old = v.contents()
	}
	n, reason := addInteger(old, !v.IsNil(), c.Delta)
	if reason != command.NoReason {
		return command.Refuse(reason)
	}
	if c.Floor != nil {
		n = max(n, *c.Floor)
	}
	c.Response.Number = n
	w := stringWrite{
		data: strconv.AppendInt(sh.digits[:0], n, 10), expiresAt: v.deadlineOr(deadlineOf(c.Expiry, c.Now)),
		retention: retentionOf(c.Evictable, false), isBookkeeping: c.Bookkeeping,
	}
	return sh.putString(v, &c.Header, w, command.Result{Found: true})
}

func (sh *shard) incrFloat(v value, c *command.IncrFloat) command.Result {
	var old []byte
	if !v.IsNil() {
		if v.length() > maxFloatLen {
			return command.Refuse(command.NotFloat)
		}
		old = v.contents()
	}
	digits, reason := addFloat(old, !v.IsNil(), c.Increment)
	if reason != command.NoReason {
		return command.Refuse(reason)
	}
	c.Response.Value = digits
	return sh.putString(v, &c.Header, stringWrite{data: digits, expiresAt: v.deadlineOr(0)}, command.Result{Found: true})
}

// addFloat is like addInteger for decimal floating-point numbers.
func addFloat(old []byte, exists bool, increment []byte) ([]byte, command.Reason) {
	n, ok := parseFloat(increment)
	if ok && exists {
		var addend *big.Float
		if addend, ok = parseFloat(old); ok {
			n.Add(n, addend)
		}
	}
	switch {
	case !ok:
		return nil, command.NotFloat
	case n.MantExp(nil) > maxExponent:
		return nil, command.NotFinite
	}
	return formatFloat(n), command.NoReason
}

// IsFloat reports whether b is a valid increment of a floating-point number.
func IsFloat(b []byte) bool {
	_, ok := parseFloat(b)
	return ok
}

// These parameters match the x86 long double that Redis uses, so that results are identical.
const (
	floatBits   = 64
	maxExponent = 1 << 14
	maxFloatLen = 5 << 10 // bytes
)

// parseFloat parses a decimal number with an optional exponent.
func parseFloat(b []byte) (*big.Float, bool) {
	if len(b) == 0 || len(b) > maxFloatLen || len(bytes.Trim(b, "+-.0123456789eE")) > 0 {
		return nil, false
	}
	n, _, err := big.ParseFloat(string(b), 10, floatBits, big.ToNearestEven)
	return n, err == nil && !n.IsInf() && n.MantExp(nil) <= maxExponent && n.MantExp(nil) > -maxExponent
}

// formatFloat formats n in fixed-point notation with at most 17 decimal places.
func formatFloat(n *big.Float) []byte {
	digits := n.Append(nil, 'f', 17)
	digits = bytes.TrimSuffix(bytes.TrimRight(digits, "0"), []byte{'.'})
	if string(digits) == "-0" {
		return []byte{'0'}
	}
	return digits
}

func (sh *shard) append(v value, c *command.Append) command.Result {
	oldLength := 0
	if !v.IsNil() {
		oldLength = v.length()
	}
	length := int64(oldLength + len(c.Value))
	c.Response.Length = length
	switch {
	case length > int64(c.MaxLength):
		return command.RefuseSize(command.TooLong, length)
	case v.IsNil():
		return sh.putString(v, &c.Header, stringWrite{data: cloneUnlessPackable(c.Value, 0)}, command.Result{})
	case len(c.Value) == 0:
		sh.watches.invalidate(&c.Header) // Redis counts this as a write
		return command.Result{}
	}
	need := demand{class: sh.classOf(v), bytes: v.appendCost(c.Keyspace, len(c.Value))}
	if !sh.fits(need) {
		return sh.outOfMemory(need)
	}
	baseRevision := v.Revision
	v = sh.extend(&c.Header, v, c.Value)
	sh.watches.invalidate(&c.Header)
	v.Revision = sh.nextRevision(c.Now)
	change := v.record(c.Keyspace, recValueAppend)
	change.baseLength = oldLength
	change.baseRevision = baseRevision
	change.data = c.Value
	sh.emitRecord(change)
	return command.Result{}
}

// extend appends to a string, and returns the value that now has its key.
func (sh *shard) extend(c *command.Header, v value, suffix []byte) value {
	if b := v.Box(); b != nil {
		sh.updateValue(sh.lookupBucket(c), v, func() { b.appendToTail(suffix) })
		return v
	}
	extended := v.concat(suffix)
	sh.putValue(c, v, extended)
	return extended
}

func (sh *shard) version(v value, c *command.GetVersion) command.Result {
	if v.IsNil() {
		c.Response.Version = max(1, sh.removalRevisions[removalSlot(string(c.Key))])
		c.Response.TTLMillis = -1
		return command.Result{}
	}
	r := command.Result{Found: true}
	if v.Revision != c.KnownVersion {
		r = readString(&c.Header, v, &c.Response.ValueResponse)
	}
	if r.Status == command.OK {
		c.Response.Version = v.Revision
		c.Response.TTLMillis = v.ttlMillis(c.Now)
	}
	return r
}

// recordChunkSize is the approximate payload size at which a value is split into several records.
const recordChunkSize = 1 << 20

// record returns a record for v that omits its tail and hash fields.
func (v value) record(keyspace command.Keyspace, kind recordKind) record {
	data, _, uncompressedLen := v.parts()
	return record{
		kind: kind, keyspace: keyspace, key: bytesOf(v.Key()), expiresAt: v.ExpiresAt,
		revision: v.Revision, uncompressedLen: uncompressedLen, data: data, retention: v.Retention,
		importance: disposableIf(v.IsCacheEntry()),
	}
}

// snapshot emits the records that recreate v. A large hash or a string with a tail needs several.
// afterChunk is called between the records of a hash and may unlock the shard temporarily.
func (v value) snapshot(keyspace command.Keyspace, emit func(record), afterChunk func()) {
	if v.hash() == nil {
		r := v.record(keyspace, recValue)
		emit(r)
		_, tail, _ := v.parts()
		r.kind = recValueAppend
		r.baseRevision = v.Revision
		r.baseLength = v.length() - len(tail)
		for r.data = range slices.Chunk(tail, recordChunkSize) {
			emit(r)
			r.baseLength += len(r.data)
		}
		return
	}
	r, size := v.record(keyspace, recHash), 0
	v.hash().Clone().Ascend(func(f field) bool {
		if size >= recordChunkSize {
			emit(r)
			afterChunk()
			r.kind = recHashSet
			r.fields = r.fields[:0]
			size = 0
		}
		r.fields = append(r.fields, bytesOf(f.name), f.data)
		size += len(f.name) + len(f.data)
		return true
	})
	emit(r)
}

func (s execution) flushKeyspace(c *command.Flush) command.Result { return s.flush(c) }

func (s execution) flushTenant(c *command.FlushTenant) command.Result { return s.flush(c) }

// flush atomically removes all values of a keyspace or tenant.
func (s execution) flush(c command.Command) command.Result {
	t := s.tenant(c.Head().Keyspace.Tenant)
	for i := range command.ShardsOf(c).All() {
		t.shards[i].mu.Lock()
		defer t.shards[i].mu.Unlock()
	}
	t.flush(c, s.Call)
	return command.Result{Applied: true, Changed: true}
}

// flush applies a flush to all affected shards at one common revision. The caller must have locked
// them.
func (t *tenant) flush(c command.Command, call Call) {
	shards := command.ShardsOf(c)
	var revision uint64
	for i := range shards.All() {
		revision = max(revision, t.shards[i].nextRevision(c.Head().Now))
	}
	for i := range shards.All() {
		t.shards[i].flush(c, revision)
		t.shards[i].logFlush(c, call.timeOf(c.Head(), i))
	}
	r := record{kind: flushKindOf(c), keyspace: c.Head().Keyspace, revision: revision, shards: shards}
	for i := range shards.All() {
		sh := &t.shards[i]
		if !sh.store.recordPerShard {
			sh.emitRecord(r)
			break
		}
		r.shards = command.OneShard(i)
		sh.emitRecord(r)
	}
}

func flushKindOf(c command.Command) recordKind {
	switch flush, ok := c.(*command.Flush); {
	case !ok:
		return recFlushTenant
	case flush.ByPrefix:
		return recFlushPrefix
	}
	return recFlushBucket
}

// flush removes this shard's values of the command's buckets or tenant.
func (sh *shard) flush(c command.Command, revision uint64) {
	sh.revision = max(sh.revision, revision)
	switch flush, ok := c.(*command.Flush); {
	case !ok:
		sh.dropValues(revision)
	case flush.ByPrefix:
		// Backward, because dropping a bucket moves the last one into its place.
		for i := len(sh.bucketList) - 1; i >= 0; i-- {
			if b := sh.bucketList[i]; flush.Covers(b.name) {
				sh.flushBucket(b, revision)
			}
		}
	default:
		if b := sh.lookupBucket(&flush.Header); b != nil {
			sh.flushBucket(b, revision)
		}
	}
}

func (sh *shard) flushBucket(b *bucket, revision uint64) {
	sh.markFlushed(revision)
	sh.dropBucket(b)
}

// dropValues drops every value of the tenant in this shard.
func (sh *shard) dropValues(revision uint64) {
	if sh.valueCount > 0 {
		sh.chargeClass(command.EvictableValues, -sh.classBytes[command.EvictableValues])
		sh.chargeClass(command.UnevictableValues, -sh.classBytes[command.UnevictableValues])
		for tier := range tierCount {
			sh.addTierBytes(tier, -sh.tierBytes[tier])
			sh.evictableCount(tier).Store(0)
			sh.bucketWeights[tier] = nil
		}
		sh.markFlushed(revision)
		sh.valueCount = 0
		sh.addFreeNameBytes(-sh.freeNameBytes)
		sh.buckets = container.Index[*bucket]{}
		sh.recentBucket = nil
		sh.bucketList = nil
		sh.bucketDeadlines = nil
	}
}

// markFlushed raises the version that every missing key reports.
func (sh *shard) markFlushed(revision uint64) {
	for k := range sh.removalRevisions {
		sh.removalRevisions[k] = max(sh.removalRevisions[k], revision)
	}
}
