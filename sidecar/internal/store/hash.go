package store

import (
	"math/bits"
	"slices"
	"strconv"
	"unsafe"

	"github.com/google/btree"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

type field struct {
	name string
	data []byte // immutable
}

// fields holds the fields of a hash, sorted by name. Clones are copy-on-write, so a reader can
// iterate over one without locking the shard.
type fields = btree.BTreeG[field]

// btreeDegree limits a tree node to 2*btreeDegree-1 fields.
const btreeDegree = 16

// emptyFreeList disables node reuse, leaving freed nodes to the garbage collector.
var emptyFreeList = btree.NewFreeListG[field](0)

func newFields() *fields {
	return btree.NewWithFreeListG(btreeDegree, func(a, b field) bool { return a.name < b.name }, emptyFreeList)
}

// newField copies a name and a value into one allocation.
func newField(name, data []byte) field {
	both := append(append(slices.Grow([]byte{}, len(name)+len(data)), name...), data...)
	return field{name: stringOf(both[:len(name)]), data: both[len(name):]}
}

// fieldKey returns a search key for the field named b. It aliases b.
func fieldKey(b []byte) field { return field{name: stringOf(b)} }

// Memory overhead of a hash, in bytes. The root node grows by doubling; once it splits, nodes are
// typically half full.
const (
	hashOverhead = 112
	fieldSize    = int(unsafe.Sizeof(field{}))
	fieldSlot    = 88
)

// hashCost estimates the tree overhead of a hash with the given number of fields.
func hashCost(fields int) int64 {
	if fields >= 2*btreeDegree {
		return hashOverhead + int64(fields)*fieldSlot
	}
	rootBytes := fieldSize << bits.Len(uint(max(0, fields-1)))
	if rootBytes > maxAllocWithoutHeader {
		rootBytes += allocHeaderSize
	}
	return hashOverhead + sizeClass(rootBytes)
}

// fieldCost charges a whole block for a field below 16 bytes. Go packs those together, but
// mostly with the garbage of the request.
func fieldCost(f field) int64 { return allocSize(len(f.name) + cap(f.data)) }

// maxFieldCost returns an upper bound on the memory usage of a new field. Allocator size classes
// add up to 12.5%.
func maxFieldCost(field, data int) int64 {
	return fieldSlot + allocSize(field+field/8) + allocSize(data+data/8)
}

func (sh *shard) hashSet(v value, c *command.HashSet) (r command.Result) {
	c.Response.Count, r = sh.putFields(v, &c.Header, c.Pairs)
	return r
}

// putFields sets fields from alternating names and values, and counts those that are new.
func (sh *shard) putFields(v value, c *command.Header, pairs [][]byte) (added int64, r command.Result) {
	need := demand{class: sh.store.valueClass(false, v.deadlineOr(0))}
	for i := 0; i < len(pairs); i += 2 {
		need.bytes += maxFieldCost(len(pairs[i]), len(pairs[i+1]))
	}
	if v.IsNil() {
		need.bytes += boxCost(len(c.Key)) + hashCost(0) + nameCost(c.Keyspace)
	}
	if !sh.fits(need) {
		return 0, sh.outOfMemory(need)
	}
	kind := recHashSet
	if v.IsNil() {
		kind = recHash
		v = newHash(c.Key)
		sh.insertValue(c, v)
	}
	v.Revision = sh.nextRevision(c.Now)
	sh.watches.invalidate(c)
	added = sh.setFields(c, v, pairs)
	sh.emitHashRecord(c, v, kind, pairs)
	return added, command.Result{Found: true, Applied: true}
}

func (sh *shard) emitHashRecord(c *command.Header, v value, kind recordKind, fields [][]byte) {
	r := v.record(c.Keyspace, kind)
	r.fields = fields
	sh.emitRecord(r)
}

// setFields copies alternating names and values into a hash, and returns how many fields are new.
func (sh *shard) setFields(c *command.Header, v value, pairs [][]byte) (added int64) {
	return sh.updateFields(c, v, func(b *box) {
		for i := 0; i+1 < len(pairs); i += 2 {
			f := newField(pairs[i], pairs[i+1])
			b.hashBytes += fieldCost(f)
			if old, existed := b.hash.ReplaceOrInsert(f); existed {
				b.hashBytes -= fieldCost(old)
			} else {
				b.nameBytes += int64(len(f.name))
			}
		}
	})
}

// removeFields removes fields from a hash, and returns how many of them existed.
func (sh *shard) removeFields(c *command.Header, v value, names [][]byte) (removed int64) {
	return -sh.updateFields(c, v, func(b *box) {
		for _, name := range names {
			if old, existed := b.hash.Delete(fieldKey(name)); existed {
				b.hashBytes -= fieldCost(old)
				b.nameBytes -= int64(len(old.name))
			}
		}
	})
}

// updateFields runs change, which must account for the fields but not for their tree. It returns the
// change in the number of fields.
func (sh *shard) updateFields(c *command.Header, v value, change func(*box)) int64 {
	b := v.Box()
	before := b.hash.Len()
	sh.updateValue(sh.lookupBucket(c), v, func() {
		change(b)
		b.hashBytes += hashCost(b.hash.Len()) - hashCost(before)
	})
	return int64(b.hash.Len() - before)
}

// hashGet returns the values of the requested fields, and nil for missing fields.
func (sh *shard) hashGet(v value, c *command.HashGet) command.Result {
	r := command.Result{Found: !v.IsNil()}
	c.Response.Values = make([][]byte, len(c.Fields))
	if !v.IsNil() {
		for i, name := range c.Fields {
			f, _ := v.hash().Get(fieldKey(name))
			c.Response.Values[i] = f.data
		}
	}
	if n := command.ResponseSize(c, r); c.ExceedsResponseLimit(n) {
		c.Response.Values = nil
		return command.RefuseSize(command.ResponseTooLarge, n)
	}
	return r
}

// hashDel removes the requested fields, and the hash if no fields are left.
func (sh *shard) hashDel(v value, c *command.HashDelete) command.Result {
	var r command.Result
	c.Response.Count = sh.removeFields(&c.Header, v, c.Fields)
	if c.Response.Count > 0 {
		r.Applied = true
		v.Revision = sh.nextRevision(c.Now)
		sh.watches.invalidate(&c.Header)
	}
	switch {
	case v.hash().Len() == 0:
		sh.deleteValue(sh.lookupBucket(&c.Header), v, c.Now)
	case r.Applied:
		sh.emitHashRecord(&c.Header, v, recHashDelete, c.Fields)
	}
	return r
}

// hashGetAll returns the names and values of all fields, sorted by name.
func (sh *shard) hashGetAll(v value, c *command.HashGetAll) command.Result {
	size := v.cost()
	if c.NamesOnly {
		size = command.SizeOfNames(v.hash().Len(), v.Box().nameBytes)
	}
	if c.ExceedsResponseLimit(size) {
		return command.RefuseSize(command.ResponseTooLarge, size)
	}
	if v.hash().Len() < yieldInterval { // a clone would make the next write copy the hash
		appendFields(c, v.hash(), nil)
	} else {
		c.Response.Pending = &hashSnapshot{v.hash().Clone(), size}
	}
	return command.Result{Found: true}
}

type hashSnapshot struct {
	*fields
	size int64
}

// Size returns the estimated size in bytes.
func (s *hashSnapshot) Size() int64 { return s.size }

// listFields fills in a response from its pending snapshot, if it has one.
func (s execution) listFields(c *command.HashGetAll) {
	if snapshot, ok := c.Response.Pending.(*hashSnapshot); ok {
		c.Response.Pending = nil
		appendFields(c, snapshot.fields, s.yield)
	}
}

// appendFields calls yield after every yieldInterval fields, so a smaller hash needs none.
func appendFields(c *command.HashGetAll, hash *fields, yield func() bool) {
	r := &c.Response
	r.Fields = make([]string, 0, hash.Len())
	if !c.NamesOnly {
		r.Values = make([][]byte, 0, hash.Len())
	}
	hash.Ascend(func(f field) bool {
		r.Fields = append(r.Fields, f.name)
		if !c.NamesOnly {
			r.Values = append(r.Values, f.data)
		}
		return len(r.Fields)%yieldInterval != 0 || yield()
	})
}

func (sh *shard) hashLen(v value, c *command.HashLen) command.Result {
	c.Response.Count = int64(v.hash().Len())
	return command.Result{Found: true}
}

// hashIncr adds Delta to a field.
func (sh *shard) hashIncr(v value, c *command.HashIncr) command.Result {
	old, exists := v.findField(c.Field)
	n, reason := addInteger(old.data, exists, c.Delta)
	if reason != command.NoReason {
		return command.Refuse(reason)
	}
	c.Response.Number = n
	_, r := sh.putFields(v, &c.Header, [][]byte{c.Field, strconv.AppendInt(sh.digits[:0], n, 10)})
	return r
}

func (sh *shard) hashIncrFloat(v value, c *command.HashIncrFloat) command.Result {
	old, exists := v.findField(c.Field)
	digits, reason := addFloat(old.data, exists, c.Increment)
	if reason != command.NoReason {
		return command.Refuse(reason)
	}
	c.Response.Value = digits
	return sh.hashSet(v, &command.HashSet{Header: c.Header, Pairs: [][]byte{c.Field, digits}})
}

func (sh *shard) hashSetIfAbsent(v value, c *command.HashSetIfAbsent) command.Result {
	if _, exists := v.findField(c.Field); exists {
		return command.Result{Found: true}
	}
	value := c.Value
	if value == nil { // an empty one may arrive as nil, which stands for a missing field
		value = []byte{}
	}
	return sh.hashSet(v, &command.HashSet{Header: c.Header, Pairs: [][]byte{c.Field, value}})
}

// findField returns a field of a hash. v may be nil.
func (v value) findField(name []byte) (field, bool) {
	if v.IsNil() {
		return field{}, false
	}
	return v.hash().Get(fieldKey(name))
}

func totalLen(parts [][]byte) (n int) {
	for _, p := range parts {
		n += len(p)
	}
	return n
}
