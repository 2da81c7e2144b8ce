package store

import (
	"bytes"
	"crypto/subtle"
	"math"
	"math/big"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// bucket holds the values of one Space in one shard. A flush replaces the whole bucket.
type bucket struct {
	deadline // first expiry of its values
	name     command.Keyspace
	values   map[string]*value
	list     []*value  // the same values without order, to take samples from
	due      deadlines // values with an expiry
	bytes    int64     // estimated memory of the values
	place    int       // index in shard.list
}

// expire drops one expired value.
func (b *bucket) expire(sh *shard, now int64) { b.due[0].expire(sh, now) }

// makeBucket returns the command's bucket. It makes a missing one.
func (sh *shard) makeBucket(c *command.Header) *bucket {
	b := sh.buckets[c.Keyspace.Bucket]
	if b == nil {
		if sh.buckets == nil {
			sh.buckets = make(map[string]*bucket)
		}
		b = &bucket{
			name: c.Keyspace, values: make(map[string]*value), place: len(sh.list),
			bytes: bucketCost(c.Keyspace.Bucket),
		}
		sh.chargeValues(b.bytes)
		sh.buckets[c.Keyspace.Bucket] = b
		sh.list = append(sh.list, b)
	}
	return b
}

// dropBucket drops a bucket with all its values.
func (sh *shard) dropBucket(b *bucket) {
	sh.chargeValues(-b.bytes)
	sh.expiring.schedule(b, 0)
	delete(sh.buckets, b.name.Bucket)
	sh.list = takeOut(sh.list, b.place)
	if b.place < len(sh.list) {
		sh.list[b.place].place = b.place
	}
}

// schedule sets when a value expires; 0 means never.
func (sh *shard) schedule(v *value, at int64) {
	b := v.bucket
	b.due.schedule(v, at)
	if first := b.due.first(); first != b.at {
		sh.expiring.schedule(b, first)
	}
}

// value is one value of a bucket: a string or a hash. The bytes of a string are never changed in
// place, so readers can use them without a lock.
type value struct {
	deadline
	bucket *bucket
	key    string
	data   []byte  // of a string, without the tail
	tail   *[]byte // appended to a string since it was set; nil: nothing
	hash   *fields // nil for a string
	stamp  uint64  // version of the value
	cost   int64   // estimated memory, as charged
	plain  int     // length of data before compression; 0: not compressed
	place  int32   // index in bucket.list
	used   uint32  // time of the last lookup, in seconds since 1970
}

// length returns the length of a string.
func (v *value) length() int {
	if v.plain > 0 {
		return v.plain + len(v.appended())
	}
	return len(v.data) + len(v.appended())
}

// appended returns the tail of a string.
func (v *value) appended() []byte {
	if v.tail == nil {
		return nil
	}
	return *v.tail
}

// baseCost returns the memory of a string, or of a hash without fields.
func (v *value) baseCost() int64 {
	if v.hash != nil {
		return valueCost(len(v.key)) + hashCost(0)
	}
	return valueCost(len(v.key)) + int64(cap(v.data)+cap(v.appended()))
}

// erase removes a value because of a command.
func (sh *shard) erase(v *value, now int64) {
	gone := sh.next(now)
	sh.removed[slot(v.key)] = gone
	r := v.record(recValueGone)
	r.stamp = gone
	sh.note(r)
	sh.unlink(v)
}

func (sh *shard) unlink(v *value) {
	b := v.bucket
	sh.schedule(v, 0)
	delete(b.values, v.key)
	b.list = takeOut(b.list, int(v.place))
	if int(v.place) < len(b.list) {
		b.list[v.place].place = v.place
	}
	sh.values--
	sh.chargeValue(v, 0)
	if len(b.values) == 0 {
		sh.dropBucket(b)
	}
}

// takeOut removes list[i] and puts the last entry in its place.
func takeOut[T any](list []*T, i int) []*T {
	last := len(list) - 1
	list[i], list[last] = list[last], nil
	return list[:last]
}

// slots is the length of shard.removed.
const slots = 16

// slot returns the index of the key's removal stamp in shard.removed.
func slot(key string) uint64 { return xxhash.Sum64String(key) % slots }

// value returns the value of the command's key, even if it has expired, or nil if it is missing.
func (sh *shard) value(c *command.Header) *value {
	if b := sh.buckets[c.Keyspace.Bucket]; b != nil {
		return b.values[string(c.Key)]
	}
	return nil
}

// lookup returns the value of the command's key, or nil if it is missing or expired.
func (sh *shard) lookup(c *command.Header) *value {
	v := sh.value(c)
	if v == nil {
		return nil
	}
	if v.over(c.Now) {
		v.expire(sh, c.Now)
		return nil
	}
	v.used = uint32(c.Now / 1000)
	return v
}

// put stores a string and returns r. The value owns data from then on. If memory does not suffice,
// put changes nothing.
func (sh *shard) put(v *value, c *command.Header, data []byte, plain int, expiresAt int64, r command.Result) command.Result {
	cost := valueCost(len(c.Key)) + int64(cap(data))
	need := cost
	if v != nil {
		need -= v.cost
	}
	if !sh.fits(need) {
		return sh.full(need)
	}
	if v == nil {
		v = sh.link(c)
	}
	v.data, v.plain, v.tail, v.hash = data, plain, nil, nil
	v.stamp = sh.next(c.Now)
	sh.chargeValue(v, cost)
	sh.schedule(v, expiresAt)
	sh.watches.invalidate(c)
	sh.noteOrErase(v, c, recValue)
	return r
}

// link makes an empty value for the command's key.
func (sh *shard) link(c *command.Header) *value {
	b := sh.makeBucket(c)
	v := &value{bucket: b, key: string(c.Key), place: int32(len(b.list)), used: uint32(c.Now / 1000)}
	b.values[v.key] = v
	b.list = append(b.list, v)
	sh.values++
	return v
}

// deadlineOf returns e in Unix milliseconds; 0: never.
func deadlineOf(e command.Expiry, now int64) int64 {
	if e.At == 0 && e.TTLMillis > 0 {
		return later(now, e.TTLMillis)
	}
	return e.At
}

// read puts a string into a response, or refuses if it is too large. v may be nil.
func read(c *command.Header, v *value, response *command.ValueResponse) command.Result {
	if v == nil {
		return command.Result{}
	}
	if size := int64(v.length()); c.Exceeds(size) {
		return command.RefuseSize(command.ResponseTooLarge, size)
	}
	*response = v.stored()
	return command.Result{Found: true}
}

// stored returns a string without copying or decompressing it.
func (v *value) stored() command.ValueResponse {
	return command.ValueResponse{Value: v.data, UncompressedLen: v.plain, Tail: v.appended()}
}

// deadlineOr returns the value's expiry time, or fallback if v is nil.
func (v *value) deadlineOr(fallback int64) int64 {
	if v == nil {
		return fallback
	}
	return v.at
}

// meets reports whether v meets a condition. v may be nil.
func (v *value) meets(condition command.Condition, expected []byte) bool {
	switch condition {
	case command.IfAbsent:
		return v == nil
	case command.IfPresent:
		return v != nil
	case command.IfEqual:
		return v != nil && v.equals(expected)
	case command.IfNotEqual:
		return v != nil && !v.equals(expected)
	}
	return true
}

// longestToken is the length up to which a value may be the token of a lock. Such values are
// compared in constant time.
const longestToken = 255

// equals compares the uncompressed bytes of a value.
func (v *value) equals(match []byte) bool {
	switch {
	case v.hash != nil || v.length() != len(match):
		return false
	case len(match) <= longestToken:
		return subtle.ConstantTimeCompare(v.text(), match) == 1
	}
	return bytes.Equal(v.text(), match)
}

// text returns the uncompressed bytes of a string.
func (v *value) text() []byte {
	r := v.stored()
	r.Flatten()
	return r.Value
}

func (sh *shard) get(v *value, c *command.Get) command.Result { return read(&c.Header, v, &c.Response) }

func (sh *shard) strlen(v *value, c *command.Strlen) command.Result {
	c.Response.Length = int64(v.length())
	return command.Result{Found: true}
}

func (sh *shard) set(v *value, c *command.Set) command.Result {
	isHash := v != nil && v.hash != nil
	if isHash && c.ReturnOld || isHash && c.If >= command.IfEqual {
		return command.Refuse(command.WrongType)
	}
	r := command.Result{Found: v != nil}
	if c.ReturnOld {
		r = read(&c.Header, v, &c.Response)
	}
	if r.Status == command.Refused || !v.meets(c.If, c.Expected) {
		return r
	}
	data, plain := c.Compressed, len(c.Value)
	if data == nil {
		data, plain = slices.Clone(c.Value), 0
	}
	r.Applied = true
	expiresAt := deadlineOf(c.Expiry, c.Now)
	if c.KeepTTL {
		expiresAt = v.deadlineOr(expiresAt)
	}
	return sh.put(v, &c.Header, data, plain, expiresAt, r)
}

// noteOrErase records a change of a value. It removes the value if the command's At is in the past.
func (sh *shard) noteOrErase(v *value, c *command.Header, kind recordKind) {
	if v.over(c.Now) {
		sh.erase(v, c.Now)
	} else {
		sh.note(v.record(kind))
	}
}

func (sh *shard) del(v *value, c *command.Delete) command.Result {
	if c.If >= command.IfEqual && v.hash != nil {
		return command.Refuse(command.WrongType)
	}
	if !v.meets(c.If, c.Expected) {
		return command.Result{Found: true}
	}
	sh.erase(v, c.Now)
	return command.Result{Found: true, Applied: true}
}

func (sh *shard) getDel(v *value, c *command.GetDelete) command.Result {
	r := read(&c.Header, v, &c.Response)
	if r.Found {
		sh.erase(v, c.Now)
	}
	return r
}

// expire sets the expiry to TTL or At, or removes it. A time in the past removes the value.
func (sh *shard) expire(v *value, c *command.Expire) command.Result {
	if c.ReturnValue && v.hash != nil {
		return command.Refuse(command.WrongType)
	}
	if !v.meets(c.If, c.Expected) || !allowsExpiry(c.When, v.at, deadlineOf(c.Expiry, c.Now)) {
		return command.Result{}
	}
	r := command.Result{Found: true}
	if c.ReturnValue {
		r = read(&c.Header, v, &c.Response)
	}
	if r.Status == command.Refused {
		return r
	}
	r.Applied = v.at != 0 || c.TTLMillis > 0 || c.At > 0
	if r.Applied {
		sh.watches.invalidate(&c.Header)
	}
	sh.schedule(v, deadlineOf(c.Expiry, c.Now))
	sh.noteOrErase(v, &c.Header, recValueMeta)
	return r
}

// allowsExpiry reports whether the expiry time at may replace old; 0 means no expiry.
func allowsExpiry(condition command.ExpiryCondition, old, at int64) bool {
	switch condition {
	case command.IfNoExpiry:
		return old == 0
	case command.IfExpiry:
		return old != 0
	case command.IfLater: // no expiry counts as the latest of all
		return old != 0 && at > old
	case command.IfSooner:
		return old == 0 || at < old
	case command.IfSoonerExpiry:
		return old != 0 && at < old
	}
	return true
}

// left returns the milliseconds until v expires, or -1 if it never expires.
func (v *value) left(now int64) int64 {
	if v.at == 0 {
		return -1
	}
	return v.at - now
}

func (sh *shard) ttl(v *value, c *command.TTL) command.Result {
	c.Response.TTLMillis = v.left(c.Now)
	c.Response.IsHash = v.hash != nil
	return command.Result{Found: true}
}

// maxDigits is the length of the longest 64-bit integer.
const maxDigits = 20

// ParseInt reads a decimal 64-bit integer as Redis does. It accepts a minus sign, but no plus sign,
// no leading zeros and no spaces.
func ParseInt(b []byte) (int64, bool) {
	digits, negative := bytes.CutPrefix(b, []byte{'-'})
	if len(digits) == 0 || len(digits) >= maxDigits || digits[0] == '0' && (len(digits) > 1 || negative) {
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

// addInteger returns delta plus the number in old, which is 0 if nothing exists.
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

func (sh *shard) incr(v *value, c *command.Incr) command.Result {
	var old []byte
	switch {
	case v == nil && c.MustExist:
		return command.Result{}
	case v != nil && v.length() <= maxDigits:
		old = v.text()
	}
	n, why := addInteger(old, v != nil, c.Delta)
	if why != command.NoReason {
		return command.Refuse(why)
	}
	if c.Floor != nil {
		n = max(n, *c.Floor)
	}
	c.Response.Number = n
	return sh.put(v, &c.Header, strconv.AppendInt(nil, n, 10), 0, v.deadlineOr(deadlineOf(c.Expiry, c.Now)), command.Result{Found: true})
}

func (sh *shard) incrFloat(v *value, c *command.IncrFloat) command.Result {
	n, ok := parseFloat(c.Increment)
	if ok && v != nil {
		if v.length() > maxFloat {
			return command.Refuse(command.NotFloat)
		}
		var old *big.Float
		if old, ok = parseFloat(v.text()); ok {
			n.Add(n, old)
		}
	}
	switch {
	case !ok:
		return command.Refuse(command.NotFloat)
	case n.MantExp(nil) > maxExponent:
		return command.Refuse(command.NotFinite)
	}
	digits := formatFloat(n)
	c.Response.Value = digits
	return sh.put(v, &c.Header, digits, 0, v.deadlineOr(0), command.Result{Found: true})
}

// Redis on x86 adds with extended precision. The same mantissa and the same highest exponent give
// the same sums.
const (
	floatBits   = 64
	maxExponent = 1 << 14
	maxFloat    = 5 << 10 // longest number as text, in bytes
)

// parseFloat reads a decimal number, with an exponent or without.
func parseFloat(b []byte) (*big.Float, bool) {
	if len(b) == 0 || len(b) > maxFloat || len(bytes.Trim(b, "+-.0123456789eE")) > 0 {
		return nil, false
	}
	n, _, err := big.ParseFloat(string(b), 10, floatBits, big.ToNearestEven)
	return n, err == nil && n.MantExp(nil) <= maxExponent && n.MantExp(nil) > -maxExponent
}

// formatFloat writes a number with at most 17 decimals and without an exponent.
func formatFloat(n *big.Float) []byte {
	digits := n.Append(nil, 'f', 17)
	digits = bytes.TrimSuffix(bytes.TrimRight(digits, "0"), []byte{'.'})
	if string(digits) == "-0" {
		return []byte{'0'}
	}
	return slices.Clip(digits)
}

func (sh *shard) append(v *value, c *command.Append) command.Result {
	before := 0
	if v != nil {
		before = v.length()
	}
	length := int64(before + len(c.Value))
	c.Response.Length = length
	switch {
	case length > int64(c.MaxLength):
		return command.RefuseSize(command.TooLong, length)
	case v == nil:
		return sh.put(nil, &c.Header, slices.Clone(c.Value), 0, 0, command.Result{})
	case len(c.Value) == 0:
		sh.watches.invalidate(&c.Header) // Redis counts this as a write
		return command.Result{}
	}
	if need := v.growth(len(c.Value)); !sh.fits(int64(need)) {
		return sh.full(int64(need))
	}
	from := v.stamp
	v.extend(c.Value)
	sh.watches.invalidate(&c.Header)
	v.stamp = sh.next(c.Now)
	sh.chargeValue(v, v.baseCost())
	change := v.record(recAppended)
	change.before, change.from, change.data = before, from, c.Value
	sh.note(change)
	return command.Result{}
}

const (
	// shortText is the length up to which an append copies the whole string. A short string is then
	// in one piece and fast to read.
	shortText = 1 << 10
	// maxRoom is the most room that a tail gets for later appends while it is short.
	maxRoom = 256 << 10
)

// isShort reports whether an append of n bytes copies the string.
func (v *value) isShort(n int) bool {
	return v.tail == nil && v.plain == 0 && len(v.data)+n <= shortText
}

// growth returns how much memory an append of n bytes needs. A tail that must grow gets room for
// later appends, so that the cost of an append does not depend on the length of the string.
func (v *value) growth(n int) int {
	t := v.appended()
	switch {
	case v.isShort(n):
		return n
	case len(t)+n <= cap(t):
		return 0
	}
	return len(t) + n + max(len(t)/4, min(v.length()/8, maxRoom)) - cap(t)
}

// extend appends b to a string. It never changes bytes that readers have: it adds behind them.
func (v *value) extend(b []byte) {
	if v.isShort(len(b)) {
		v.data = slices.Concat(v.data, b)
		return
	}
	if v.tail == nil {
		v.tail = new([]byte)
	}
	if more := v.growth(len(b)); more > 0 {
		*v.tail = append(make([]byte, 0, cap(*v.tail)+more), *v.tail...)
	}
	*v.tail = append(*v.tail, b...)
}

func (sh *shard) version(v *value, c *command.GetVersion) command.Result {
	if v == nil {
		c.Response.Version = max(1, sh.removed[slot(string(c.Key))])
		c.Response.TTLMillis = -1
		return command.Result{}
	}
	r := command.Result{Found: true}
	if v.stamp != c.KnownVersion {
		r = read(&c.Header, v, &c.Response.ValueResponse)
	}
	if r.Status == command.OK {
		c.Response.Version = v.stamp
		c.Response.TTLMillis = v.left(c.Now)
	}
	return r
}

// piece is about how many bytes of a large value go into one record.
const piece = 1 << 20

// record returns a record of the value, without the tail of a string and the fields of a hash.
func (v *value) record(kind recordKind) record {
	return record{
		kind: kind, space: v.bucket.name, key: bytesOf(v.key), at: v.at, stamp: v.stamp, plain: v.plain, data: v.data,
	}
}

// image calls put with the records that make up the value. A large hash, or a string with a tail,
// has several. Between the records of a hash it calls next, which may release the shard.
func (v *value) image(put func(record), next func()) {
	if v.hash == nil {
		put(v.record(recValue))
		r := v.record(recAppended)
		r.from, r.before = v.stamp, v.length()-len(v.appended())
		for r.data = range slices.Chunk(v.appended(), piece) {
			put(r)
			r.before += len(r.data)
		}
		return
	}
	r, size := v.record(recHash), 0
	v.hash.Clone().Ascend(func(f field) bool {
		if size >= piece {
			put(r)
			next()
			r.kind, r.fields, size = recFields, r.fields[:0], 0
		}
		r.fields = append(r.fields, bytesOf(f.name), f.data)
		size += len(f.name) + len(f.data)
		return true
	})
	put(r)
}

func (s *Store) flushKeyspace(c *command.Flush) command.Result { return s.flush(c) }

func (s *Store) flushTenant(c *command.FlushTenant) command.Result { return s.flush(c) }

// flush drops every value of a space or of a tenant. It holds all affected shards of the tenant at
// once, so that no client sees a half-flushed bucket.
func (s *Store) flush(c command.Command) command.Result {
	t := s.tenant(c.Head().Keyspace.Tenant)
	for i := range command.ShardsOf(c).All() {
		t.shards[i].mu.Lock()
		defer t.shards[i].mu.Unlock()
	}
	t.flush(c)
	return command.Result{Applied: true, Changed: true}
}

// flush flushes the shards. The caller holds them. All shards use one stamp, which is higher than
// all of theirs.
func (t *tenant) flush(c command.Command) {
	about := command.ShardsOf(c)
	var gone uint64
	for i := range about.All() {
		gone = max(gone, t.shards[i].next(c.Head().Now))
	}
	for i := range about.All() {
		t.shards[i].flush(c, gone)
	}
	r := record{kind: recFlushIn, space: c.Head().Keyspace, stamp: gone, about: about}
	if c.Op() == command.OpFlushTenant {
		r.kind = recFlushTenant
	}
	for i := range about.All() {
		sh := &t.shards[i]
		if !sh.store.apart {
			sh.note(r)
			break
		}
		r.about = command.OneShard(i)
		sh.note(r)
	}
}

// flush drops the values of the command's space, or of its tenant, in this shard. gone is the stamp
// of the flush.
func (sh *shard) flush(c command.Command, gone uint64) {
	sh.stamp = max(sh.stamp, gone)
	if c.Op() == command.OpFlushTenant {
		sh.dropValues(gone)
	} else if b := sh.buckets[c.Head().Keyspace.Bucket]; b != nil {
		sh.lose(len(b.values), gone)
		sh.dropBucket(b)
	}
}

// dropValues drops every value of the tenant in this shard.
func (sh *shard) dropValues(gone uint64) {
	if sh.values > 0 {
		sh.chargeValues(-sh.valueBytes)
		sh.lose(sh.values, gone)
		sh.buckets, sh.list, sh.expiring = nil, nil, nil
	}
}

// lose updates the counters after n values were dropped at once.
func (sh *shard) lose(n int, gone uint64) {
	sh.values -= n
	for k := range sh.removed {
		sh.removed[k] = gone
	}
}
