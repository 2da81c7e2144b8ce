package store

import (
	"math/bits"
	"slices"
	"strconv"
	"unsafe"

	"github.com/google/btree"
)

type field struct {
	name string
	data []byte // replaced, never changed in place
}

// fields are the fields of a hash, sorted by name. A clone costs nothing and never changes. So a
// reader of all fields does not hold the shard while it reads them.
type fields = btree.BTreeG[field]

// degree is the degree of the trees: a node has up to 2*degree-1 fields.
const degree = 16

// noNodes is a free list that keeps no nodes: the garbage collector frees them.
var noNodes = btree.NewFreeListG[field](0)

func newFields() *fields {
	return btree.NewWithFreeListG(degree, func(a, b field) bool { return a.name < b.name }, noNodes)
}

// named returns a field with this name, to look up others by. It shares b's bytes.
func named(b []byte) field { return field{name: unsafe.String(unsafe.SliceData(b), len(b))} }

// The memory of a hash beside its fields' bytes: a tree whose first node grows by doubling. After a
// split, nodes are usually half full.
const (
	hashBase  = 112
	fieldSize = int64(unsafe.Sizeof(field{}))
	fieldSlot = 88
)

// hashCost returns the memory of a tree with so many fields.
func hashCost(fields int) int64 {
	if fields < 2*degree {
		return hashBase + fieldSize<<bits.Len(uint(max(0, fields-1)))
	}
	return hashBase + int64(fields)*fieldSlot
}

func costOf(f field) int64 { return small(len(f.name)) + small(cap(f.data)) }

// small rounds n up as the allocator does for memory without pointers: pieces of less than 16 bytes
// share a block.
func small(n int) int64 {
	if n < 16 {
		return int64(n+7) &^ 7
	}
	return roundUp(n)
}

// needOf returns the most memory that a new field can need: the allocator may round up by an
// eighth.
func needOf(field, data int) int64 {
	return fieldSlot + roundUp(field) + roundUp(data+data/8)
}

// hashSet sets the fields in Pairs: name, value, name, value. N of the result counts the new
// fields.
func (sh *shard) hashSet(v *value, c *Command) Result {
	need := int64(0)
	for i := 0; i < len(c.Pairs); i += 2 {
		need += needOf(len(c.Pairs[i]), len(c.Pairs[i+1]))
	}
	if v == nil {
		need += valueCost(len(c.Key)) + hashCost(0)
	}
	if !sh.fits(need) {
		return sh.full(need)
	}
	kind := recFields
	if v == nil {
		kind = recHash
		v = sh.link(c)
		v.hash = newFields()
		sh.chargeValue(v, v.baseCost())
	}
	v.stamp = sh.next(c.Now)
	sh.watches.invalidate(c)
	r := Result{Found: true, Done: true}
	for i := 0; i < len(c.Pairs); i += 2 {
		if sh.setField(v, field{string(c.Pairs[i]), slices.Clone(c.Pairs[i+1])}) {
			r.N++
		}
	}
	sh.noteFields(v, kind, c.Pairs)
	return r
}

func (sh *shard) noteFields(v *value, kind recordKind, fields [][]byte) {
	r := v.record(kind)
	r.fields = fields
	sh.note(r)
}

func (sh *shard) setField(v *value, f field) bool {
	cost := v.cost + costOf(f) - hashCost(v.hash.Len())
	old, had := v.hash.ReplaceOrInsert(f)
	if had {
		cost -= costOf(old)
	}
	sh.chargeValue(v, cost+hashCost(v.hash.Len()))
	return !had
}

func (sh *shard) removeField(v *value, name []byte) bool {
	before := hashCost(v.hash.Len())
	old, had := v.hash.Delete(named(name))
	if had {
		sh.chargeValue(v, v.cost-costOf(old)-before+hashCost(v.hash.Len()))
	}
	return had
}

// hashGet returns the values of the fields in Pairs, and nil for missing fields.
func (sh *shard) hashGet(v *value, c *Command) Result {
	r := Result{Found: v != nil, Values: make([][]byte, len(c.Pairs))}
	if v != nil {
		for i, name := range c.Pairs {
			f, _ := v.hash.Get(named(name))
			r.Values[i] = f.data
		}
	}
	if n := r.Size(); c.lacks(n) {
		return TooLargeResult(n)
	}
	return r
}

// hashDel removes the fields in Pairs, and the hash if no fields are left. N of the result counts
// the removed fields.
func (sh *shard) hashDel(v *value, c *Command) Result {
	var r Result
	for _, name := range c.Pairs {
		if sh.removeField(v, name) {
			r.N++
		}
	}
	if r.N > 0 {
		r.Done = true
		v.stamp = sh.next(c.Now)
		sh.watches.invalidate(c)
	}
	switch {
	case v.hash.Len() == 0:
		sh.erase(v, c.Now)
	case r.Done:
		sh.noteFields(v, recNoFields, c.Pairs)
	}
	return r
}

// hashAll returns the names and values of all fields, sorted by name.
func (sh *shard) hashAll(v *value, c *Command) Result {
	if c.lacks(v.cost) {
		return TooLargeResult(v.cost)
	}
	return Result{Found: true, N: int64(v.hash.Len()), listing: &listing{v.hash.Clone(), v.cost}}
}

type listing struct {
	*fields
	size int64 // estimated size in bytes
}

// listFields fills in the names and values of a result's fields.
func (r *Result) listFields(c *Command) {
	r.Keys, r.Values = make([]string, 0, r.N), make([][]byte, 0, r.N)
	r.listing.Ascend(func(f field) bool {
		r.Keys, r.Values = append(r.Keys, f.name), append(r.Values, f.data)
		return len(r.Keys)%atOnce != 0 || c.pause()
	})
	r.listing = nil
}

func (sh *shard) hashLen(v *value, _ *Command) Result {
	return Result{Found: true, N: int64(v.hash.Len())}
}

// hashIncr adds Delta to the field Pairs[0].
func (sh *shard) hashIncr(v *value, c *Command) Result {
	var old field
	exists := false
	if v != nil {
		old, exists = v.hash.Get(named(c.Pairs[0]))
	}
	n, why := c.sum(old.data, exists)
	if why != NoReason {
		return refused(why)
	}
	set := *c
	set.Pairs = [][]byte{c.Pairs[0], strconv.AppendInt(nil, n, 10)}
	r := sh.hashSet(v, &set)
	if r.Status == OK {
		r.N = n
	}
	return r
}

func sizeOf(pieces [][]byte) (n int) {
	for _, p := range pieces {
		n += len(p)
	}
	return n
}
