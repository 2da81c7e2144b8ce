package command

// fieldOverhead is the estimated size of a field in a response, excluding its bytes.
const fieldOverhead = 40

// HashSet sets fields of a hash and counts those that are new.
type HashSet struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[CountResponse] `cbor:"-"`

	Pairs [][]byte `cbor:"2,keyasint,omitzero"` // alternating names and values
}

// Op implements Command.
func (*HashSet) Op() Op { return OpHashSet }

func (c *HashSet) valid() bool { return len(c.Pairs)%2 == 0 }

// HashGet reads fields of a hash.
type HashGet struct {
	Header                   `cbor:"1,keyasint,omitzero"`
	Returns[HashGetResponse] `cbor:"-"`

	Fields [][]byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*HashGet) Op() Op { return OpHashGet }

// HashGetResponse is the response to HashGet.
type HashGetResponse struct {
	Values [][]byte `cbor:"1,keyasint,omitzero"` // nil for a missing field
}

func (c *HashGet) responseSize() int64 { return sizeOfFields(c.Response.Values) }

func sizeOfFields(values [][]byte) (size int64) {
	for _, value := range values {
		size += int64(len(value)) + fieldOverhead
	}
	return size
}

// HashDelete deletes fields of a hash and counts those that existed.
type HashDelete struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[CountResponse] `cbor:"-"`

	Fields [][]byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*HashDelete) Op() Op { return OpHashDelete }

// HashGetAll reads all fields of a hash, sorted by name.
type HashGetAll struct {
	Header                      `cbor:"1,keyasint,omitzero"`
	Returns[HashGetAllResponse] `cbor:"-"`
	// NamesOnly omits the values. A leader of release 0.2 returns them anyway.
	NamesOnly bool `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*HashGetAll) Op() Op { return OpHashGetAll }

// HashGetAllResponse is the response to HashGetAll.
type HashGetAllResponse struct {
	Fields []string `cbor:"1,keyasint,omitzero"`
	Values [][]byte `cbor:"2,keyasint,omitzero"`
	// Pending is a snapshot of the hash, from which the store fills in the response after it has
	// unlocked the shard.
	Pending interface{ Size() int64 } `cbor:"-"`
}

func (c *HashGetAll) responseSize() int64 {
	if c.Response.Pending != nil {
		return c.Response.Pending.Size()
	}
	if !c.NamesOnly {
		return sizeOfFields(c.Response.Values)
	}
	var nameBytes int64
	for _, name := range c.Response.Fields {
		nameBytes += int64(len(name))
	}
	return SizeOfNames(len(c.Response.Fields), nameBytes)
}

// SizeOfNames returns the size of a response with count field names of nameBytes in total.
func SizeOfNames(count int, nameBytes int64) int64 { return int64(count)*fieldOverhead + nameBytes }

// HashLen counts the fields of a hash.
type HashLen struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[CountResponse] `cbor:"-"`
}

// Op implements Command.
func (*HashLen) Op() Op { return OpHashLen }

// HashIncr adds to a field that holds a decimal integer.
type HashIncr struct {
	Header                  `cbor:"1,keyasint,omitzero"`
	Returns[NumberResponse] `cbor:"-"`

	Field []byte `cbor:"2,keyasint,omitzero"`
	Delta int64  `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*HashIncr) Op() Op { return OpHashIncr }

// HashSetIfAbsent sets a field unless it exists. Result.Applied reports whether it has.
type HashSetIfAbsent struct {
	Header `cbor:"1,keyasint,omitzero"`

	Field []byte `cbor:"2,keyasint,omitzero"`
	Value []byte `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*HashSetIfAbsent) Op() Op { return OpHashSetIfAbsent }

// HashIncrFloat is like IncrFloat for a field.
type HashIncrFloat struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`

	Field     []byte `cbor:"2,keyasint,omitzero"`
	Increment []byte `cbor:"3,keyasint,omitzero"` // decimal
}

// Op implements Command.
func (*HashIncrFloat) Op() Op { return OpHashIncrFloat }
