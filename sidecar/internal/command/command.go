package command

// A Command is a pointer to one of this package's request types. Executing it overwrites its
// Response, so it must not be executed concurrently. The store copies the bytes that it retains.
type Command interface {
	Op() Op
	Head() *Header
}

// Header is the part of a request that all operations have in common.
type Header struct {
	// Keyspace is where the command applies. An empty Tenant makes a listing cover all tenants.
	Keyspace Keyspace `cbor:"1,keyasint,omitzero"`
	// Key is the key, session ID or lock name. It is optional for listings of sessions and locks.
	Key []byte `cbor:"2,keyasint,omitzero"`
	// ShardFilter, if not nil, restricts a keyspace-wide command to these shards.
	ShardFilter *ShardSet `cbor:"3,keyasint,omitzero"`
	// MaxResponseBytes, if not 0, limits the size of returned values. A command that exceeds
	// it is refused before it changes anything. See also ValueResponse.
	MaxResponseBytes int64 `cbor:"4,keyasint,omitzero"`
	// RequestID is set by a cluster's Executor if the command needs one; see NeedsRequestID.
	RequestID RequestID `cbor:"5,keyasint,omitzero"`
	// Caller restricts a command on one session to that session's owner.
	Caller Caller `cbor:"6,keyasint,omitzero"`
	// Attempt is set by a cluster's Executor while it forwards the command.
	Attempt *Attempt `cbor:"7,keyasint,omitzero"`
	// Writer identifies the native connection that writes a value, so that its own invalidations refuse
	// none of its fills. It is 0 for other clients.
	Writer uint32 `cbor:"8,keyasint,omitzero"`
	// Now is the time of execution in Unix milliseconds. The Executor sets it. Each command of a batch
	// has its own, because a cluster's shards have different clocks.
	Now int64 `cbor:"-"`
}

// RequestID identifies a request across its attempts, so that a cluster executes it at most once.
// A client has one request in flight at a time.
type RequestID struct {
	Client uint64 `cbor:"1,keyasint,omitzero"` // random
	Seq    uint64 `cbor:"2,keyasint,omitzero"` // increases with each request; 0 means no ID
}

// IsZero reports whether the request has no ID.
func (id RequestID) IsZero() bool { return id.Seq == 0 }

// Attempt places one transmission of a request among all those of its sender, so that a leader can
// reject it if it arrives late.
type Attempt struct {
	// Sender identifies the forwarding node and the tenant. It survives a restart, but not a reboot.
	Sender uint64 `cbor:"1,keyasint,omitzero"`
	// Number never decreases. It follows the uptime of the sender's host, in ms.
	Number int64 `cbor:"2,keyasint,omitzero"`
	// Fence exceeds the Number of every mutation whose response the sender has stopped waiting for.
	Fence int64 `cbor:"3,keyasint,omitzero"`
	// Targets has one element for each group of the request.
	Targets []AttemptTarget `cbor:"4,keyasint,omitzero"`
}

// AttemptTarget limits when a replication group may execute an Attempt.
type AttemptTarget struct {
	Group    int    `cbor:"1,keyasint,omitzero"`
	Term     uint64 `cbor:"2,keyasint,omitzero"`
	Deadline int64  `cbor:"3,keyasint,omitzero"` // ms on the group's clock
}

// NeedsRequestID reports whether a retry of c needs a request ID, to be safe or to report the outcome
// of an earlier attempt.
func NeedsRequestID(c Command) bool {
	p := PropertiesOf(c)
	switch {
	case p.Idempotent:
		return p.ReportsPriorState
	case p.Routing == ByKeys:
		// A non-atomic batch is deduplicated per group, so its response size cannot be checked
		// before its first write.
		return p.Atomic || !p.ReturnsValue
	}
	return p.Routing == ByKey
}

// ShardClock returns the current time of a shard in Unix milliseconds. It must not block.
type ShardClock func(shard int) int64

// ForKey returns the header of a command on one key.
func ForKey(keyspace Keyspace, key []byte) Header { return Header{Keyspace: keyspace, Key: key} }

// Head implements Command.
func (h *Header) Head() *Header { return h }

// ExceedsResponseLimit reports whether a response of size bytes exceeds MaxResponseBytes.
func (h *Header) ExceedsResponseLimit(size int64) bool {
	return h.MaxResponseBytes > 0 && size > h.MaxResponseBytes
}

// Covers reports whether the command applies to a shard.
func (h *Header) Covers(shard int) bool { return h.ShardFilter == nil || h.ShardFilter.Has(shard) }

// Returns is embedded by the requests that return an R in addition to their Result.
type Returns[R any] struct {
	// Response is filled in by the execution. It is meaningful only if the command was executed.
	Response R
}

// TypedResponse implements Returning.
func (r *Returns[R]) TypedResponse() *R { return &r.Response }

func (r *Returns[R]) response() any { return &r.Response }

func (r *Returns[R]) resetResponse() { *r = Returns[R]{} }

// Returning is a command whose response has type R.
type Returning[R any] interface {
	Command
	TypedResponse() *R
}

type responder interface {
	response() any
	resetResponse()
}

// ResponseOf returns the response of c. It panics if the response is not an R.
func ResponseOf[R any](c Command) *R { return c.(Returning[R]).TypedResponse() }

// ResetResponse discards the response of an earlier execution.
func ResetResponse(c Command) {
	if r, ok := c.(responder); ok {
		r.resetResponse()
	}
}

// Clone returns a shallow copy of c.
func Clone[C Command](c C) C {
	clone := c.Op().New()
	operations[c.Op()].assign(clone, c)
	return clone.(C)
}

// A request type implements these optional interfaces for behavior that depends on its arguments or
// response, and therefore cannot be declared in the operation table.
type (
	refiner   interface{ refine(Properties) Properties } // see PropertiesOf
	validator interface{ valid() bool }                  // see DecodeRequest
	sharder   interface{ shards() ShardSet }             // see ShardsOf
	sizer     interface{ responseSize() int64 }          // see ResponseSize
	unblocker interface{ unblocks(Result) bool }         // see Unblocks
	merger    interface{ merge(parts []Command) }        // see Merge
	totaler   interface{ omitServerTotals() }            // see OmitServerTotals
)

// PropertiesOf returns the properties of c's operation, adjusted for its arguments.
func PropertiesOf(c Command) Properties {
	op := &operations[c.Op()]
	if op.isRefined {
		return c.(refiner).refine(op.Properties)
	}
	return op.Properties
}

// ResponseSize returns the size in bytes of the values in c's response. If c was refused with
// ResponseTooLarge, it is the size that they would have.
func ResponseSize(c Command, r Result) int64 {
	if r.Reason == ResponseTooLarge {
		return r.RequiredBytes
	}
	if value := ValueOf(c); value != nil {
		return int64(value.Len())
	}
	if s, ok := c.(sizer); ok {
		return s.responseSize()
	}
	return 0
}

// Unblocks reports whether the execution of c may allow a waiter to acquire c's lock.
func Unblocks(c Command, r Result) bool {
	if u, ok := c.(unblocker); ok {
		return u.unblocks(r)
	}
	return r.Applied && c.Op().Properties().ReleasesLock
}

// Merge sets the response of a Broadcast command from clones that ran on disjoint shards.
func Merge(c Command, parts []Command) {
	ResetResponse(c)
	if m, ok := c.(merger); ok {
		m.merge(parts)
	}
}

// OmitServerTotals removes from c's response what describes the whole server. Before Merge, it must
// be applied to all but one of the parts that the same server executed.
func OmitServerTotals(c Command) {
	if t, ok := c.(totaler); ok {
		t.omitServerTotals()
	}
}

func responses[R any](commands []Command) []*R {
	all := make([]*R, len(commands))
	for i, c := range commands {
		all[i] = ResponseOf[R](c)
	}
	return all
}

func truncate[T any](list []T, limit int) []T { return list[:min(len(list), max(0, limit))] }
