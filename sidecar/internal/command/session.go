package command

import "time"

// StaleRevision never matches the revision of a session. It is issued to a client that does not
// have the stored data.
const StaleRevision = 1

// SessionOpen reads a session and acquires its lock. With an empty Token it only reads.
type SessionOpen struct {
	Header                       `cbor:"1,keyasint,omitzero"`
	Returns[SessionOpenResponse] `cbor:"-"`
	Claim                        `cbor:"2,keyasint,omitzero"`

	// ReadIfBusy returns the data even if another client holds the lock.
	ReadIfBusy bool `cbor:"3,keyasint,omitzero"`
	// WritesIfBusy means that the client loses nothing without the lock, so it waits no longer than it asks.
	WritesIfBusy bool `cbor:"-"`
	// Generation identifies the session that the client is waiting for, as an inode does a file: it
	// changes when the ID is destroyed. It is from the last Busy response, or 0.
	Generation uint64 `cbor:"4,keyasint,omitzero"`
	// SameRequest states that the caller is the request that created the session. Any other caller
	// moves it to the ProtectedSessions.
	SameRequest bool `cbor:"5,keyasint,omitzero"`
	// Wait is how long the client may keep retrying after a Busy response.
	Wait time.Duration `cbor:"6,keyasint,omitzero"`
	// ReadOnly makes a request without a Token Busy whenever one with a new Token would be. It is
	// equivalent to acquiring the lock, reading and releasing it in one step, but records nothing.
	ReadOnly bool `cbor:"7,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionOpen) Op() Op { return OpSessionOpen }

// IgnoresLock reports whether c reads the session regardless of its holder and its waiters.
func (c *SessionOpen) IgnoresLock() bool { return len(c.Token) == 0 && !c.ReadOnly }

// SessionOpenResponse is the response to SessionOpen.
type SessionOpenResponse struct {
	Grant `cbor:"1,keyasint,omitzero"`

	Value      []byte `cbor:"2,keyasint,omitzero"` // owned by the store; must not be modified
	Locked     bool   `cbor:"4,keyasint,omitzero"` // the lock was granted
	Revision   uint64 `cbor:"5,keyasint,omitzero"` // for the client's next commit
	Generation uint64 `cbor:"6,keyasint,omitzero"` // for the next attempt, if the status is Busy
	// Moved reports that the holder has destroyed the session for which the client was waiting. The
	// status is Busy, and the client continues in Keyspace.ForCopies(Generation).
	Moved bool `cbor:"7,keyasint,omitzero"`
	// Label is the session's label if Locked is set, and empty for none. Nil means unknown.
	Label []byte `cbor:"8,keyasint,omitzero"`
	// Ended reports that the session is missing because of EndSessions, and would still exist otherwise.
	Ended bool `cbor:"9,keyasint,omitzero"`
	// ExpiresAt is when the session's lifetime ends, and at least Result.Now. It is 0 unless the holder, which
	// is another client if the status is Busy, may commit in the background. So it always is from a leader
	// that ignores SessionCommit.KeepLongerTTL.
	ExpiresAt int64 `cbor:"10,keyasint,omitzero"`
}

// LockGrant implements Acquirer.
func (c *SessionOpen) LockGrant() *Grant { return &c.Response.Grant }

func (c *SessionOpen) responseSize() int64 { return int64(len(c.Response.Value)) }

// Guard identifies the SessionOpen on which a write is based. The store rejects stale writes.
type Guard struct {
	Token        []byte `cbor:"1,keyasint,omitzero"` // empty if the client took no lock
	FencingToken uint64 `cbor:"2,keyasint,omitzero"`
	Revision     uint64 `cbor:"3,keyasint,omitzero"` // 0 if the session did not exist
}

// ConflictPolicy determines what a commit does if the session has changed since the client read it.
type ConflictPolicy uint8

const (
	// ConflictOverwrite stores the data regardless of the revision.
	ConflictOverwrite ConflictPolicy = iota
	// ConflictReject rejects the commit with Conflict, unless the client holds the lock.
	ConflictReject
	// ConflictMerge merges the declared keys, and applies ConflictReject to all other keys. The lock
	// holder gives way if it has only recorded the time, or if the concurrent write changed the label.
	ConflictMerge
)

// SessionCommit writes a session or extends its lifetime.
type SessionCommit struct {
	Header                         `cbor:"1,keyasint,omitzero"`
	Returns[SessionCommitResponse] `cbor:"-"`
	Guard                          `cbor:"2,keyasint,omitzero"`

	Value     []byte `cbor:"3,keyasint,omitzero"`
	TTLMillis int64  `cbor:"5,keyasint,omitzero"`
	// Label is the label of the client's data. nil keeps the stored label, and empty removes it.
	Label []byte `cbor:"4,keyasint,omitzero"`
	// Touch extends the lifetime without storing Value.
	Touch bool `cbor:"7,keyasint,omitzero"`
	// CreateIfMissing makes a touch store Value if the session does not exist.
	CreateIfMissing bool `cbor:"8,keyasint,omitzero"`
	// Release releases the lock, even if the commit is refused.
	Release    bool           `cbor:"9,keyasint,omitzero"`
	OnConflict ConflictPolicy `cbor:"10,keyasint,omitzero"`
	// Tag 11 is retired.

	// Merge is nil until the store has responded with CommitNeedsBase.
	Merge *MergeInput `cbor:"12,keyasint,omitzero"`
	// Protect makes the session one of the ProtectedSessions without waiting for a second request.
	Protect bool `cbor:"13,keyasint,omitzero"`
	// Bookkeeping states that only the framework's own data has changed, which a power failure may undo.
	Bookkeeping bool `cbor:"-"`
	// Recreate lets a client without a lock store a session that has expired or was evicted since
	// its read. A server that ignores it refuses such a write.
	Recreate bool `cbor:"20,keyasint,omitzero"`
	// Replaces is the session that the client has destroyed to go on with this one; see Ending.
	Replaces Handle `cbor:"30,keyasint,omitzero"`

	// Background lets a cluster's node respond before it has sent the commit. A client sets it if it needs
	// no outcome, and the lock manager clears it unless the client's lock makes that safe.
	Background bool `cbor:"-"`
	// Lease is that of the lock that a Background commit releases.
	Lease time.Duration `cbor:"-"`
	// Provisional states that the sender repeats the request until a quorum has it, if the response is
	// Unconfirmed.
	Provisional bool `cbor:"31,keyasint,omitzero"`
	// KeepLongerTTL leaves a later expiry in place. The client has its response already, so that expiry
	// may be from a request that began afterwards.
	KeepLongerTTL bool `cbor:"32,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionCommit) Op() Op { return OpSessionCommit }

// MergeInput is what a three-way merge needs besides the two conflicting versions.
type MergeInput struct {
	Base     []byte `cbor:"1,keyasint,omitzero"` // the data that the client read
	Format   string `cbor:"2,keyasint,omitzero"` // a phpsession.Format
	Keys     string `cbor:"3,keyasint,omitzero"` // the declared key paths
	MaxBytes int    `cbor:"4,keyasint,omitzero"` // limit for the merged session; 0 for no limit
	LabelKey string `cbor:"5,keyasint,omitzero"` // the key path from which the client took its label
	// BaseLabel is the SessionOpenResponse.Label of Base.
	BaseLabel []byte `cbor:"6,keyasint,omitzero"`
	// UnixTime is the wall clock of the client's host in seconds, from which the store's time may differ.
	UnixTime int64 `cbor:"7,keyasint,omitzero"`
	// TimedOut is set if the client has given up waiting for the lock, unlike one in merge mode.
	TimedOut bool `cbor:"8,keyasint,omitzero"`
}

// CommitOutcome reports how a commit dealt with concurrent writes.
type CommitOutcome uint8

const (
	// CommitUncontended means that there was no concurrent write, or that it was not checked for.
	CommitUncontended CommitOutcome = iota
	// CommitNeedsBase means that nothing was stored or released. Retry with a MergeInput.
	CommitNeedsBase
	// CommitMerged means that the commit was merged with a concurrent write.
	CommitMerged
	// CommitOverwrote means that the lock holder discarded a concurrent write of undeclared keys.
	CommitOverwrote
)

// SessionCommitResponse is the response to SessionCommit.
type SessionCommitResponse struct {
	Released bool          `cbor:"1,keyasint,omitzero"`
	Revision uint64        `cbor:"2,keyasint,omitzero"` // for the client's next commit
	Outcome  CommitOutcome `cbor:"3,keyasint,omitzero"`
	// OverwrittenKeys lists the declared key paths under which a concurrent change was discarded.
	OverwrittenKeys []string `cbor:"4,keyasint,omitzero"`
	// Changed means that a touch has found other data than the client read.
	Changed bool `cbor:"20,keyasint,omitzero"`
	// Unconfirmed means that a Provisional commit has only extended the lifetime, so that the leader does
	// not wait for a quorum.
	Unconfirmed bool `cbor:"21,keyasint,omitzero"`
	// Concurrent carries a conflicting write from the store's handler to its merge step.
	Concurrent *ConcurrentWrite `cbor:"-"`
}

// ConcurrentWrite is the stored version with which a commit has to be merged.
type ConcurrentWrite struct {
	Data       []byte
	Revision   uint64
	Label      string
	HoldsLock  bool  // the committing client holds the session's lock
	HeldMillis int64 // for how long
}

func (c *SessionCommit) refine(p Properties) Properties {
	// A second merge could overwrite a newer value of a declared key.
	p.Idempotent = (len(c.Token) > 0 || c.Touch) && c.Merge == nil
	switch {
	case c.Touch && !c.CreateIfMissing:
		p.Durability = BestEffort // read-only requests keep working when the disk is full
	case c.Protect:
		p.Durability = Buffered // the session has lost its old ID
	}
	return p
}

func (c *SessionCommit) valid() bool { return c.OnConflict <= ConflictMerge }

func (c *SessionCommit) unblocks(Result) bool { return c.Response.Released }

// SessionRelease releases a session's lock if Token holds it.
type SessionRelease struct {
	Header `cbor:"1,keyasint,omitzero"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionRelease) Op() Op { return OpSessionRelease }

// SessionRevoke revokes the lease of a holder that has disconnected. The holder may still commit
// until another client acquires the lock.
type SessionRevoke struct {
	Header `cbor:"1,keyasint,omitzero"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionRevoke) Op() Op { return OpSessionRevoke }

// SessionRenew extends the lease of a session's lock, or is refused with NotHolder.
type SessionRenew struct {
	Header `cbor:"1,keyasint,omitzero"`

	Token []byte        `cbor:"2,keyasint,omitzero"`
	Lease time.Duration `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionRenew) Op() Op { return OpSessionRenew }

// ReleaseResponse reports whether a command also released the session's lock.
type ReleaseResponse struct {
	Released bool `cbor:"1,keyasint,omitzero"`
}

// SessionDestroy deletes a session. If Token holds its lock, it releases the lock and leaves a
// temporary copy of the session for the clients that are waiting for it.
type SessionDestroy struct {
	Header                   `cbor:"1,keyasint,omitzero"`
	Returns[ReleaseResponse] `cbor:"-"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionDestroy) Op() Op { return OpSessionDestroy }

func (c *SessionDestroy) unblocks(Result) bool { return c.Response.Released }

// SessionExists reports in Result.Found whether a session exists.
type SessionExists struct {
	Header                         `cbor:"1,keyasint,omitzero"`
	Returns[SessionExistsResponse] `cbor:"-"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionExists) Op() Op { return OpSessionExists }

// SessionExistsResponse is the response to SessionExists.
type SessionExistsResponse struct {
	Locked bool `cbor:"1,keyasint,omitzero"` // Token holds the lock
}

// SessionForceRelease is like SessionRevoke for any holder.
type SessionForceRelease struct {
	Header `cbor:"1,keyasint,omitzero"`
}

// Op implements Command.
func (*SessionForceRelease) Op() Op { return OpSessionForceRelease }

// SessionFilter selects the sessions that match all of its non-zero fields.
type SessionFilter struct {
	Handle    Handle `cbor:"1,keyasint,omitzero"`
	Label     []byte `cbor:"2,keyasint,omitzero"`
	ExceptID  []byte `cbor:"3,keyasint,omitzero"` // excludes the session with this ID
	OneBucket bool   `cbor:"4,keyasint,omitzero"` // only the bucket of Header.Keyspace
	Prefix    []byte `cbor:"5,keyasint,omitzero"` // namespace prefix; nil matches any
	User      string `cbor:"6,keyasint,omitzero"` // the session's owner

	// The fields below widen the selection of a listing. A server that ignores them lists less.

	// IncludesUnstored adds the IDs that have only a lock or a tombstone.
	IncludesUnstored bool `cbor:"7,keyasint,omitzero"`
	// IncludesLongerPrefixes adds the namespaces that have a directory or a name in addition to Prefix.
	IncludesLongerPrefixes bool `cbor:"8,keyasint,omitzero"`
}

// SessionInfo describes a stored session.
type SessionInfo struct {
	Keyspace  Keyspace `cbor:"1,keyasint,omitzero"`
	Handle    Handle   `cbor:"2,keyasint,omitzero"`
	Size      int      `cbor:"3,keyasint,omitzero"` // bytes
	ExpiresAt int64    `cbor:"4,keyasint,omitzero"` // Unix milliseconds
	Locked    bool     `cbor:"5,keyasint,omitzero"`
	Label     string   `cbor:"6,keyasint,omitzero"`
	Owner     string   `cbor:"7,keyasint,omitzero"`
}

// ListSessions lists up to Limit sessions.
type ListSessions struct {
	Header                    `cbor:"1,keyasint,omitzero"`
	Returns[SessionsResponse] `cbor:"-"`
	SessionFilter             `cbor:"2,keyasint,omitzero"`

	Limit int `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*ListSessions) Op() Op { return OpListSessions }

// SessionsResponse is the response to ListSessions.
type SessionsResponse struct {
	Sessions []SessionInfo `cbor:"1,keyasint,omitzero"`
}

func (c *ListSessions) merge(parts []Command) {
	var all []SessionInfo
	for _, part := range responses[SessionsResponse](parts) {
		all = append(all, part.Sessions...)
	}
	c.Response.Sessions = truncate(all, c.Limit)
}

// EndSessions destroys the selected sessions and counts them.
type EndSessions struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[CountResponse] `cbor:"-"`
	SessionFilter          `cbor:"2,keyasint,omitzero"`

	// Cause and By only describe the request; see Ending.
	Cause EndCause `cbor:"3,keyasint,omitzero"`
	By    string   `cbor:"4,keyasint,omitzero"`
}

// Op implements Command.
func (*EndSessions) Op() Op { return OpEndSessions }

func (c *EndSessions) merge(parts []Command) { c.Response = sumCounts(parts) }

// UnlockSession is SessionForceRelease by Handle, and counts the revoked leases. Waiters are not
// notified; they detect the release at their next poll.
type UnlockSession struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[CountResponse] `cbor:"-"`
	SessionFilter          `cbor:"2,keyasint,omitzero"`

	FencingToken uint64 `cbor:"3,keyasint,omitzero"` // grant to revoke; 0 matches any
}

// Op implements Command.
func (*UnlockSession) Op() Op { return OpUnlockSession }

func (c *UnlockSession) merge(parts []Command) { c.Response = sumCounts(parts) }
