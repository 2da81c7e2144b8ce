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

// hashSet sets the fields in Pairs: name, value, name, value.
func (sh *shard) hashSet(v *value, c *command.HashSet) command.Result {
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
		v = sh.link(&c.Header)
		v.hash = newFields()
		sh.chargeValue(v, v.baseCost())
	}
	v.stamp = sh.next(c.Now)
	sh.watches.invalidate(&c.Header)
	r := command.Result{Found: true, Applied: true}
	for i := 0; i < len(c.Pairs); i += 2 {
		if sh.setField(v, field{string(c.Pairs[i]), slices.Clone(c.Pairs[i+1])}) {
			c.Response.Count++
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

// hashGet returns the values of the requested fields, and nil for missing fields.
func (sh *shard) hashGet(v *value, c *command.HashGet) command.Result {
	r := command.Result{Found: v != nil}
	c.Response.Values = make([][]byte, len(c.Fields))
	if v != nil {
		for i, name := range c.Fields {
			f, _ := v.hash.Get(named(name))
			c.Response.Values[i] = f.data
		}
	}
	if n := command.ResponseSize(c, r); c.Exceeds(n) {
		c.Response.Values = nil
		return command.RefuseSize(command.ResponseTooLarge, n)
	}
	return r
}

// hashDel removes the requested fields, and the hash if no fields are left.
func (sh *shard) hashDel(v *value, c *command.HashDelete) command.Result {
	var r command.Result
	for _, name := range c.Fields {
		if sh.removeField(v, name) {
			c.Response.Count++
		}
	}
	if c.Response.Count > 0 {
		r.Applied = true
		v.stamp = sh.next(c.Now)
		sh.watches.invalidate(&c.Header)
	}
	switch {
	case v.hash.Len() == 0:
		sh.erase(v, c.Now)
	case r.Applied:
		sh.noteFields(v, recNoFields, c.Fields)
	}
	return r
}

// hashAll returns the names and values of all fields, sorted by name.
func (sh *shard) hashAll(v *value, c *command.HashGetAll) command.Result {
	if c.Exceeds(v.cost) {
		return command.RefuseSize(command.ResponseTooLarge, v.cost)
	}
	c.Response.Pending = &hashSnapshot{v.hash.Clone(), v.cost}
	return command.Result{Found: true}
}

type hashSnapshot struct {
	*fields
	size int64
}

// Size returns the estimated size in bytes.
func (s *hashSnapshot) Size() int64 { return s.size }

// listFields fills in a response from its pending snapshot, if it has one.
func listFields(r *command.HashGetAllResponse, c *command.Header) {
	snapshot, ok := r.Pending.(*hashSnapshot)
	if !ok {
		return
	}
	r.Pending = nil
	r.Fields = make([]string, 0, snapshot.Len())
	r.Values = make([][]byte, 0, snapshot.Len())
	snapshot.Ascend(func(f field) bool {
		r.Fields = append(r.Fields, f.name)
		r.Values = append(r.Values, f.data)
		return len(r.Fields)%atOnce != 0 || pause(c)
	})
}

func (sh *shard) hashLen(v *value, c *command.HashLen) command.Result {
	c.Response.Count = int64(v.hash.Len())
	return command.Result{Found: true}
}

// hashIncr adds Delta to a field.
func (sh *shard) hashIncr(v *value, c *command.HashIncr) command.Result {
	var old field
	exists := false
	if v != nil {
		old, exists = v.hash.Get(named(c.Field))
	}
	n, why := addInteger(old.data, exists, c.Delta)
	if why != command.NoReason {
		return command.Refuse(why)
	}
	c.Response.Number = n
	return sh.hashSet(v, &command.HashSet{Header: c.Header, Pairs: [][]byte{c.Field, strconv.AppendInt(nil, n, 10)}})
}

func sizeOf(pieces [][]byte) (n int) {
	for _, p := range pieces {
		n += len(p)
	}
	return n
}
