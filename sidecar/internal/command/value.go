package command

// Condition restricts when a write applies.
type Condition uint8

// The conditions. IfEqual and IfNotEqual compare with the request's Expected value.
const (
	Always Condition = iota
	IfAbsent
	IfPresent
	IfEqual
	IfNotEqual // the key must exist
)

// ExpiryCondition restricts when an Expire applies, in addition to its Condition.
type ExpiryCondition uint8

// The expiry conditions.
const (
	AnyExpiry      ExpiryCondition = iota
	IfNoExpiry                     // the key has no expiry
	IfExpiry                       // the key has an expiry
	IfLater                        // the new expiry is later than the old one
	IfSooner                       // the new expiry is sooner; no expiry counts as infinite
	IfSoonerExpiry                 // the key has an expiry, and the new one is sooner
)

// Expiry is when a value expires. The zero value means never. It counts milliseconds because Redis
// clients may send lifetimes beyond the range of time.Duration.
type Expiry struct {
	// TTLMillis is ignored unless it is positive.
	TTLMillis int64 `cbor:"1,keyasint,omitzero"`
	// At is in Unix milliseconds and overrides TTLMillis. A time in the past deletes the value.
	At int64 `cbor:"2,keyasint,omitzero"`
	// WallTime is the sender's wall clock in Unix milliseconds, by which the store converts At to its
	// own clock. If it is zero, At is not converted.
	WallTime int64 `cbor:"3,keyasint,omitzero"`
}

// Get reads a string.
type Get struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`
}

// Op implements Command.
func (*Get) Op() Op { return OpGet }

// Strlen returns the length of a string.
type Strlen struct {
	Header                  `cbor:"1,keyasint,omitzero"`
	Returns[LengthResponse] `cbor:"-"`
}

// Op implements Command.
func (*Strlen) Op() Op { return OpStrlen }

// LengthResponse is the length of a string in bytes.
type LengthResponse struct {
	Length int64 `cbor:"1,keyasint,omitzero"`
}

// Set writes a string.
type Set struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`
	Expiry                 `cbor:"2,keyasint,omitzero"`

	Value     []byte    `cbor:"3,keyasint,omitzero"`
	If        Condition `cbor:"4,keyasint,omitzero"`
	Expected  []byte    `cbor:"5,keyasint,omitzero"`
	KeepTTL   bool      `cbor:"6,keyasint,omitzero"`
	ReturnOld bool      `cbor:"7,keyasint,omitzero"` // the old value must be a string
	// Evictable marks the value as a cache entry, which a full store may evict whatever its eviction
	// policy. The last Set or Incr that applies decides.
	Evictable bool `cbor:"8,keyasint,omitzero"`
	// EvictLast makes a cache entry outlast the others, while such entries take at most half of the
	// cache. Those with a TTL are counted apart, against half of what the others leave.
	EvictLast bool `cbor:"9,keyasint,omitzero"`
	// Bookkeeping states that the value is a rate limiter's. If it expires within a minute, a power
	// failure may undo the write.
	Bookkeeping bool `cbor:"-"`
	// ReadAfterMicros makes the write a fill: a copy of data that the client has read after this Unix
	// time on its host. If another client has invalidated the key since, the key ends up absent.
	ReadAfterMicros int64 `cbor:"-"`
	// Since is that time in milliseconds on the shard's clock; see ConvertFillTimes. Older servers ignore it.
	Since int64 `cbor:"10,keyasint,omitzero"`
	// Compressed is set by the store, which compresses Value before it locks the shard.
	Compressed []byte `cbor:"-"`
	// Cloned is what the store retains or packs of a Value that is not compressed. A retry after
	// eviction reuses it.
	Cloned []byte `cbor:"-"`
}

// Op implements Command.
func (*Set) Op() Op { return OpSet }

func (c *Set) refine(p Properties) Properties {
	p.ReturnsValue = c.ReturnOld
	return p
}

func (c *Set) valid() bool { return c.If <= IfNotEqual }

// Delete deletes a value.
type Delete struct {
	Header `cbor:"1,keyasint,omitzero"`

	If       Condition `cbor:"2,keyasint,omitzero"`
	Expected []byte    `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*Delete) Op() Op { return OpDelete }

func (c *Delete) valid() bool { return c.If <= IfNotEqual }

// GetDelete reads and deletes a string.
type GetDelete struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`
}

// Op implements Command.
func (*GetDelete) Op() Op { return OpGetDelete }

// Expire sets or removes a value's expiry. Result.Found is false if a condition fails.
type Expire struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`
	Expiry                 `cbor:"2,keyasint,omitzero"`

	If          Condition       `cbor:"3,keyasint,omitzero"`
	Expected    []byte          `cbor:"4,keyasint,omitzero"`
	When        ExpiryCondition `cbor:"5,keyasint,omitzero"`
	ReturnValue bool            `cbor:"6,keyasint,omitzero"` // the value must be a string
}

// Op implements Command.
func (*Expire) Op() Op { return OpExpire }

func (c *Expire) refine(p Properties) Properties {
	p.ReturnsValue = c.ReturnValue
	return p
}

func (c *Expire) valid() bool { return c.If <= IfNotEqual && c.When <= IfSoonerExpiry }

// TTL returns a value's remaining lifetime and its type.
type TTL struct {
	Header               `cbor:"1,keyasint,omitzero"`
	Returns[TTLResponse] `cbor:"-"`
}

// Op implements Command.
func (*TTL) Op() Op { return OpTTL }

// TTLResponse is the response to TTL.
type TTLResponse struct {
	TTLMillis int64 `cbor:"1,keyasint,omitzero"` // -1: no expiry
	IsHash    bool  `cbor:"2,keyasint,omitzero"`
	// ExpiresAt is on the store's clock. It is 0 without an expiry.
	ExpiresAt int64 `cbor:"3,keyasint,omitzero"`
}

// Incr adds to a decimal integer. A missing key is first created as 0 with Expiry, unless MustExist
// is set.
type Incr struct {
	Header                  `cbor:"1,keyasint,omitzero"`
	Returns[NumberResponse] `cbor:"-"`
	Expiry                  `cbor:"2,keyasint,omitzero"`

	Delta     int64  `cbor:"3,keyasint,omitzero"`
	Floor     *int64 `cbor:"4,keyasint,omitzero"` // lower bound of the result; nil for no bound
	MustExist bool   `cbor:"5,keyasint,omitzero"`
	Evictable bool   `cbor:"6,keyasint,omitzero"` // as in Set

	Bookkeeping bool `cbor:"-"` // as in Set
}

// Op implements Command.
func (*Incr) Op() Op { return OpIncr }

// NumberResponse is the value of a counter after an increment.
type NumberResponse struct {
	Number int64 `cbor:"1,keyasint,omitzero"`
}

// IncrFloat adds to a decimal floating-point number and returns the sum.
type IncrFloat struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[ValueResponse] `cbor:"-"`

	Increment []byte `cbor:"2,keyasint,omitzero"` // decimal
}

// Op implements Command.
func (*IncrFloat) Op() Op { return OpIncrFloat }

// Append appends to a string and returns its new length.
type Append struct {
	Header                  `cbor:"1,keyasint,omitzero"`
	Returns[LengthResponse] `cbor:"-"`

	Value     []byte `cbor:"2,keyasint,omitzero"`
	MaxLength int    `cbor:"3,keyasint,omitzero"` // a longer result is refused with TooLong
}

// Op implements Command.
func (*Append) Op() Op { return OpAppend }

// GetVersion reads a string and its version. A missing key has a version too.
type GetVersion struct {
	Header                   `cbor:"1,keyasint,omitzero"`
	Returns[VersionResponse] `cbor:"-"`

	KnownVersion uint64 `cbor:"2,keyasint,omitzero"` // the value is omitted if it has this version
}

// Op implements Command.
func (*GetVersion) Op() Op { return OpGetVersion }

// VersionResponse is the response to GetVersion.
type VersionResponse struct {
	ValueResponse `cbor:"1,keyasint,omitzero"`

	Version   uint64 `cbor:"2,keyasint,omitzero"`
	TTLMillis int64  `cbor:"3,keyasint,omitzero"` // -1: no expiry
}

// Rename moves a value to NewKey, with its expiry.
type Rename struct {
	Header                  `cbor:"1,keyasint,omitzero"`
	Returns[RenameResponse] `cbor:"-"`

	NewKey      []byte `cbor:"2,keyasint,omitzero"`
	NoOverwrite bool   `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*Rename) Op() Op { return OpRename }

// RenameResponse is the response to Rename.
type RenameResponse struct {
	MovedBytes int64 `cbor:"1,keyasint,omitzero"`
}

func (c *Rename) shards() ShardSet {
	s := OneShard(ShardOfKey(c.Key))
	s.Add(ShardOfKey(c.NewKey))
	return s
}
