package store

// Op is the kind of a command.
type Op uint8

// The commands. Each comment lists the fields that a command uses beside Now, Space and Key, and
// after the arrow the fields of its result. Busy and Refused are possible statuses beside OK.
const (
	// OpSessionOpen: Token (empty: take no lock), Lease, Who, WaitingSince → Value, Found, Label,
	// Fence, Locked, Session; Busy, Holder.
	OpSessionOpen Op = iota
	// OpSessionCommit: Token, Fence, Value or Touch, TTL, FirstTTL, Release, Label (nil: as it is;
	// empty: none), Write → Done, Released, Session; Refused.
	OpSessionCommit
	OpSessionRelease // Token → Done
	// OpSessionLapse: Token → Done; ends the lease. The holder may still write until another client
	// gets the lock.
	OpSessionLapse
	OpSessionRenew   // Token, Lease → Done, Fence; Refused
	OpSessionDestroy // Token → Found, Released
	OpSessionReplace // Token, Fence, NewKey, Write → Done, Released; Refused
	OpSessionExists  // → Found; Locked if Token holds the lock
	OpSessionForce   // → Done; ends the lease of any holder

	// Token, Lease (0: no expiry), Shared, Limit (of holders; 0: none), Bound, Who → Fence; Busy,
	// Holder
	OpLockAcquire
	OpLockRenew   // Token, Lease → Fence; Refused
	OpLockRelease // Token → Done
	OpLockInfo    // Token → Found, Done (held by Token), Locks
	OpLockForce   // Fence (of the one grant to release; 0: all) → Done

	OpGet    // → Value, Found
	OpStrlen // → Found, N
	// OpSet: Value, TTL or At, KeepTTL, If, Match, WantOld → Done, Found (before), the old Value if
	// wanted; Refused.
	OpSet
	OpDel    // If (IfEqual, IfNotEqual), Match → Found, Done
	OpGetDel // → Value, Found
	// OpExpire: TTL or At (neither: remove the expiry), Expiry, If (IfEqual), Match, WantOld →
	// Found (and the conditions are met), Done, the Value if wanted; Refused.
	OpExpire
	OpTTL // → Found, N (milliseconds left; -1: no expiry), Hash
	// OpIncr: Delta, TTL or At (for a new key), If (IfPresent), Floor → Found, N; Refused.
	OpIncr
	OpIncrFloat // Value (a decimal number to add) → Value; Refused
	OpAppend    // Value, Limit (of the length) → N (length); Refused
	// OpVersion: Fence (a version whose value the client has already) → Value, Found, Version, N
	// (milliseconds to its expiry; -1: none).
	OpVersion

	OpHashSet  // Pairs (names and values) → N (new fields); Refused
	OpHashGet  // Pairs (names) → Found, Values
	OpHashDel  // Pairs (names) → N (removed fields)
	OpHashAll  // → Found, N, Keys, Values
	OpHashLen  // → Found, N
	OpHashIncr // Pairs (one name), Delta → N; Refused

	OpWatch // WatchNonce → WatchToken
	// OpCheckWatch: WatchToken → Done (the key is unmodified since OpWatch). If it fails in a
	// OneStep batch, at any position, nothing in the batch runs and the batch is not Done.
	OpCheckWatch

	opSingleKeys // the commands above have one key; the commands below have several, or none

	// OpBatch: Batch (of the above, and OpFlush), If (IfAbsent), OneStep → Done, Batch; one step on
	// one host.
	OpBatch
	OpRename      // NewKey, If (IfAbsent) → Found, Done, N (size of the value)
	OpScan        // Match (prefix), Cursor, Limit, Only → Keys, Cursor
	OpRandomKey   // Cursor (any number), Only → Found, Keys
	OpFlush       // Only → Done; every value of the space
	OpFlushTenant // Only → Done; every value of the tenant
	OpListLocks   // Match (prefix of the name), Limit, Only → Locks; named locks of the space
	// OpListHeld: Limit, Only → Locks; held locks of the tenant, or of all tenants if it is empty.
	// Match (a prefix) and Key select named locks only, Handle selects session locks only.
	OpListHeld
	// OpListSession: the filters Key (a full ID), Handle, Label, ExceptID and OneBucket; Limit,
	// Only → Sessions; of the tenant, or of all if it is empty.
	OpListSession
	// OpEndSessions: the filters of OpListSession, Only → N (sessions destroyed).
	OpEndSessions
	// OpUnlockSession: Handle, Fence (0: any grant), OneBucket, Only → N (leases ended). It is
	// OpSessionForce by handle. Waiters are not notified; they find the lock at their next poll.
	OpUnlockSession
	// OpListSpaces: Limit, Only → Spaces that have values; of the tenant, or of all if it is empty.
	OpListSpaces
	OpSize  // Only → N (values of the space)
	OpStats // Only → Stats; of the tenant, or of all if it is empty
	OpSweep // Cursor (shard), Limit → N (entries dropped)
	// OpListOldest: Limit → Locks; like OpListHeld, but those that were granted first. Each host
	// answers it for itself.
	OpListOldest

	lastOp = OpListOldest
)

// Ops returns all operations. Tests use it to prove that they leave none out.
func Ops() []Op {
	var ops []Op
	for op := range lastOp + 1 {
		if op != opSingleKeys {
			ops = append(ops, op)
		}
	}
	return ops
}

// Changes reports whether commands of this kind can change the answer to a later command. A sweep
// can't: it drops only expired entries.
func (op Op) Changes() bool {
	switch op {
	case OpSessionExists, OpLockInfo, OpGet, OpStrlen, OpTTL, OpVersion, OpHashGet, OpHashAll, OpHashLen,
		OpWatch, OpCheckWatch,
		OpScan, OpRandomKey, OpListLocks, OpListHeld, OpListSession, OpListSpaces, OpSize, OpStats, OpSweep, OpListOldest:
		return false
	}
	return true
}

// Worth says what happens to a command when its change can't be written to the disk.
type Worth uint8

const (
	MustLast   Worth = iota // the command is refused
	ShouldLast              // the command takes effect, and the client is told that it may be lost
	MayEnd                  // the command takes effect. No data is lost with it: fences decide
)

// Worth returns what happens to the command when its change can't be written to the disk. A page
// that only reads its session needs no write, and a logout takes effect even when the disk is full.
func (c *Command) Worth() Worth {
	switch c.Op {
	case OpSessionOpen, OpSessionRelease, OpSessionLapse, OpSessionRenew, OpSessionForce, OpUnlockSession, OpLockRenew:
		return MayEnd
	case OpSessionCommit:
		if c.Touch && c.Label == nil && !c.Write.CreateIfMissing {
			return MayEnd
		}
	case OpLockAcquire:
		if c.IgnoreLimits {
			return MayEnd
		}
	case OpSessionDestroy, OpEndSessions, OpLockRelease, OpLockForce:
		return ShouldLast
	case OpBatch:
		least := ShouldLast
		for i := range c.Batch {
			least = min(least, c.Batch[i].Worth())
		}
		return least
	}
	return MustLast
}

// Flushes reports whether commands of this kind drop values without naming their keys.
func (op Op) Flushes() bool { return op == OpFlush || op == OpFlushTenant }

// reads reports whether the result contains values of the command's key.
func (c *Command) reads() bool {
	switch c.Op {
	case OpGet, OpGetDel, OpVersion, OpHashGet, OpHashAll:
		return true
	}
	return c.WantOld
}

// Frees reports whether other clients may now get the command's lock, given that the command ended
// with r.
func (c *Command) Frees(r *Result) bool {
	switch c.Op {
	case OpSessionCommit, OpSessionDestroy, OpSessionReplace:
		return r.Released
	case OpSessionRelease, OpSessionLapse, OpSessionForce, OpLockRelease, OpLockForce:
		return r.Done
	case OpLockAcquire: // other clients may share it now
		return c.Shared && r.Status == OK
	}
	return false
}

// ChangesString reports whether commands of this kind can change the version of a string.
func (op Op) ChangesString() bool {
	switch op {
	case OpSet, OpDel, OpGetDel, OpIncr, OpIncrFloat, OpAppend, OpExpire, OpRename:
		return true
	}
	return false
}

// OfSession reports whether a command of this kind works on a session and its lock.
func (op Op) OfSession() bool { return op <= OpSessionForce }

// A Space is a keyspace: one bucket of one tenant. Values, sessions and named locks with the same
// key in different spaces are independent.
type Space struct{ Tenant, Bucket string }

// Condition restricts when a set, delete, expire or increment applies.
type Condition uint8

const (
	Always     Condition = iota
	IfAbsent             // the key is missing or expired
	IfPresent            // the key exists
	IfEqual              // the value is exactly Command.Match
	IfNotEqual           // the key exists and its value is not Command.Match
)

// ExpiryCondition restricts when an OpExpire applies, in addition to its Condition.
type ExpiryCondition uint8

const (
	AnyExpiry      ExpiryCondition = iota
	IfNoExpiry                     // the key has no expiry
	IfExpiry                       // the key has an expiry
	IfLater                        // the new expiry is later than the old one
	IfSooner                       // the new expiry is sooner; no expiry is the latest of all
	IfSoonerExpiry                 // the key has an expiry, and the new one is sooner
)

// Who describes a client for warnings, logs and lists. The store makes no decision by it.
type Who struct {
	PID      int    // as the kernel reports it
	SAPI     string // of PHP, or the name of the command
	Script   string // the path of the running script
	Presence int64  // number in package liveness; 0: none
}

// Command is one command. The store keeps no slice of it: it copies the bytes that it stores.
type Command struct {
	Op    Op
	Now   int64 // the time of the host that decides, ms since 1970; never goes back
	Space Space
	Key   []byte // key, session id or lock name

	Token []byte // secret of the client; 1 to 255 bytes
	Fence uint64 // of the grant that the write belongs to
	Lease int64  // milliseconds
	TTL   int64  // milliseconds; 0 or less: none
	// FirstTTL replaces TTL for a session that does not exist yet, if it is shorter; 0: none.
	FirstTTL int64
	// At is an absolute expiry in ms since 1970, used instead of TTL. A time in the past removes
	// the value.
	At  int64
	Who *Who // shared, never modified

	Value []byte
	Match []byte // the value to compare with, or a prefix
	Delta int64
	Floor *int64 // smallest result of a decrement; nil: none
	If    Condition

	Expiry ExpiryCondition
	Pairs  [][]byte  // field names, or names and values in turn
	NewKey []byte    // of OpRename and OpSessionReplace
	Batch  []Command // their Now is set from this command
	Label  []byte    // of sessions

	Handle   Handle // selects the session with this handle
	ExceptID []byte // excludes the session with this ID from a selection

	WatchNonce uint64 // random; makes watch tokens unique across nodes and restarts
	WatchToken uint64 // as returned by OpWatch

	Only *ShardSet // limits a scan, list, count or flush to some shards; nil: all

	Touch, Release, KeepTTL, Shared, Bound bool
	// OneStep forbids to divide a batch, even if different hosts own its keys.
	OneStep bool
	// WantOld asks for the old value, which must be a string. For a session it also asks for the
	// data when another client holds the lock, so that the caller can go on without the lock.
	WantOld bool
	// OneBucket limits a list to the bucket of Space.
	OneBucket bool
	// SessionPrefix (unless nil) and SessionUser (unless empty) limit a selection of sessions to
	// the matching namespaces. Commands that address one key ignore them.
	SessionPrefix []byte
	SessionUser   string
	// Queued says that other clients wait for the lock: only a token that holds it already gets it.
	Queued bool

	Write SessionWrite
	// WaitingSince is the fencing token of the first Busy result of an OpSessionOpen; 0: none.
	WaitingSince uint64
	// IgnoreLimits exempts a session or lock from the memory limit, and a lock from the requirement
	// that the journal is writable. The caller bounds the excess.
	IgnoreLimits bool

	packed []byte // Value, compressed

	// Yield, if set, is called from time to time by a command that takes long, while it holds no
	// shard. It lets other goroutines run. It returns false when nobody needs the result any more:
	// the command then stops, and its result is incomplete.
	Yield func() bool

	clock ShardClock // see ApplyWithClock

	Cursor uint64 // where a scan continues; 0 begins and ends it
	Limit  int    // entries, holders or bytes

	// MaxResult is the limit for the size of the result's values in bytes; 0: none. A larger result
	// is refused with ResultTooLarge before anything is changed. With a MaxResult, the caller must
	// read the value with Result.Append.
	MaxResult int64
}

// Status says how a command ended.
type Status uint8

const (
	OK      Status = iota
	Busy           // another client holds the lock: see Result.Holder
	Refused        // Result.Reason says why; nothing was changed
)

// Reason says why a command was refused. The protocol uses the same names.
type Reason uint8

const (
	NoReason   Reason = iota
	Superseded        // another client got the lock since
	Destroyed         // the session was destroyed after it was read
	Forgotten         // the store no longer knows whether another client got the lock since
	NotHolder         // this token does not hold the lock
	Conflict          // another client wrote the session after it was read
	NotInteger        // the value is not a decimal 64-bit integer
	Overflow          // the result would not fit in 64 bits
	TooLong           // the value would be longer than Command.Limit; Result.N is its length
	WrongType         // the key holds a hash and the command needs a string, or the reverse
	NotFloat          // the value is not a number
	NotFinite         // the result would not be a finite number
	Full              // not enough memory for Result.N bytes; see Stats.Bytes and Stats.Limit
	// the values of the result take Result.N bytes, more than Command.MaxResult
	ResultTooLarge

	lastReason = ResultTooLarge
)

func (r Reason) String() string {
	return [...]string{
		"", "superseded", "destroyed", "token_expired", "not_holder", "conflict", "not_integer", "overflow", "too_long",
		"wrong_type", "not_float", "not_finite", "full", "result_too_large",
	}[r]
}

// Hold describes one holder of a lock.
type Hold struct {
	Token string // empty in a LockInfo
	Fence uint64
	Since int64 // time of the grant, ms
	Until int64 // end of the lease, ms; 0: none
	Bound bool
	Who   Who
}

// LockInfo describes a held lock.
type LockInfo struct {
	Space   Space
	Name    string // the Handle if Session is set
	Session bool   // the lock of a session id
	Shared  bool
	Holds   []Hold
}

// SessionInfo describes a session record.
type SessionInfo struct {
	Space     Space
	Handle    Handle
	Size      int   // bytes
	ExpiresAt int64 // ms
	Locked    bool
	Label     string
}

// SpaceInfo counts the values of a space. Expired values count until a sweep or a read drops them.
type SpaceInfo struct {
	Space    Space
	Values   int
	Expiring int   // values with an expiry
	Bytes    int64 // estimated memory
}

// Stats counts the entries of a tenant or of the store.
type Stats struct {
	Values, Sessions int   // expired ones count until a sweep or a read drops them
	Locks            int   // held locks: named ones, and those of sessions
	Bytes            int64 // estimated memory
	ValueBytes       int64 // part of Bytes that belongs to values
	Limit            int64 // of Bytes; 0: none
	Own              bool  // Limit is the tenant's own, not the common one
	Evicted          int64 // values evicted since the start
}

// Result is the answer to a command. Value belongs to the store and must not be modified.
type Result struct {
	Now      int64 // when the command was decided, in ms since 1970
	Status   Status
	Reason   Reason
	Done     bool // the requested change was made
	Found    bool // the entry existed
	Locked   bool // the session's lock was granted
	Released bool
	Changed  bool // the command recorded a change other than expiry or eviction
	Value    []byte
	N        int64
	Fence    uint64
	Version  uint64
	Cursor   uint64
	Holder   *Hold // the client that holds the lock
	Hash     bool  // the key holds a hash
	Label    string
	Keys     []string
	Values   [][]byte
	Batch    []Result
	Spaces   []SpaceInfo
	Locks    []LockInfo
	Sessions []SessionInfo
	Stats    Stats
	Session  SessionResult

	WatchToken uint64 // opaque; valid only in the store that issued it
	Reacquired bool   // OpLockAcquire: the token already held the lock

	plain int    // length of Value before compression; 0: it is not compressed
	tail  []byte // bytes that follow Value, uncompressed

	listing *listing // fields from which Keys and Values are made; nil: none
}

func refused(why Reason) Result { return Result{Status: Refused, Reason: why} }
