package command

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// ClientInfo describes a client in logs and listings. It does not affect command execution.
type ClientInfo struct {
	PID        int    `cbor:"1,keyasint,omitzero"` // as reported by the kernel
	SAPI       string `cbor:"2,keyasint,omitzero"` // PHP SAPI or program name
	Route      string `cbor:"3,keyasint,omitzero"` // route name or script; untrusted
	LivenessID int64  `cbor:"4,keyasint,omitzero"` // see package liveness; 0 if none
	// LivenessScope identifies where LivenessID can be probed; see liveness.File.Scope.
	LivenessScope uint64 `cbor:"5,keyasint,omitzero"`
}

// Claim is a request for a session's lock or a named lock.
type Claim struct {
	// Token is the client's secret of 1 to 255 bytes. A retry with it gets the same grant.
	Token []byte `cbor:"1,keyasint,omitzero"`
	// Lease is truncated to milliseconds. With 0 the lock does not expire.
	Lease time.Duration `cbor:"2,keyasint,omitzero"`
	// Client is retained by the store and must not be modified.
	Client *ClientInfo `cbor:"3,keyasint,omitzero"`
	// Bound ties the lock to the client's connection.
	Bound bool `cbor:"4,keyasint,omitzero"`
	// Queued means that other clients are waiting, so only a current holder is granted the lock.
	Queued bool `cbor:"5,keyasint,omitzero"`
}

// LockClaim implements Acquirer.
func (c *Claim) LockClaim() *Claim { return c }

// Grant is the response to a Claim.
type Grant struct {
	FencingToken uint64 `cbor:"1,keyasint,omitzero"`
	// Holder is the conflicting holder if the status is Busy, or nil if the request is blocked only
	// by earlier waiters.
	Holder *Holder `cbor:"2,keyasint,omitzero"`
	// Reacquired reports that the token already held the named lock.
	Reacquired bool `cbor:"3,keyasint,omitzero"`
}

// Acquirer is a command that acquires a lock: SessionOpen or LockAcquire.
type Acquirer interface {
	Command
	LockClaim() *Claim
	LockGrant() *Grant
}

// Holder describes one holder of a lock.
type Holder struct {
	Token        string     `cbor:"1,keyasint,omitzero"` // empty in a LockInfo without SessionID
	FencingToken uint64     `cbor:"2,keyasint,omitzero"`
	Since        int64      `cbor:"3,keyasint,omitzero"` // time of the grant, Unix milliseconds
	Until        int64      `cbor:"4,keyasint,omitzero"` // lease expiry; 0 means never
	Bound        bool       `cbor:"5,keyasint,omitzero"`
	Client       ClientInfo `cbor:"6,keyasint,omitzero"`
}

// LockInfo describes a held lock.
type LockInfo struct {
	Keyspace Keyspace `cbor:"1,keyasint,omitzero"`
	Name     string   `cbor:"2,keyasint,omitzero"` // the Handle if Session is set
	Session  bool     `cbor:"3,keyasint,omitzero"`
	Shared   bool     `cbor:"4,keyasint,omitzero"`
	Holders  []Holder `cbor:"5,keyasint,omitzero"`
	Owner    string   `cbor:"6,keyasint,omitzero"` // of the session
	// SessionID is set only for ListHeldLocks.RevealSessions.
	SessionID string `cbor:"7,keyasint,omitzero"`
}

// Lookup returns a command that lists the current holders of this lock, and of locks with the same
// name in other buckets of its tenant.
func (l *LockInfo) Lookup() *ListHeldLocks {
	c := &ListHeldLocks{Header: Header{Keyspace: l.Keyspace}, Limit: 1 << 20}
	if l.Session {
		c.Handle = Handle(l.Name)
	} else {
		c.Key = []byte(l.Name)
	}
	return c
}

// LockAcquire acquires a named lock, or converts it between shared and exclusive.
type LockAcquire struct {
	Header         `cbor:"1,keyasint,omitzero"`
	Returns[Grant] `cbor:"-"`
	Claim          `cbor:"2,keyasint,omitzero"`

	Shared bool `cbor:"3,keyasint,omitzero"`
	// Slots limits the total weight of the holders of a shared lock. 0 is unlimited.
	Slots int `cbor:"4,keyasint,omitzero"`
	// Weight is the number of slots to occupy. 0 means 1.
	Weight int `cbor:"5,keyasint,omitzero"`
	// Owner is a second secret, which can renew, release and inspect an exclusive lock in place of
	// Token. Unlike Token, it does not make a later acquisition succeed.
	Owner []byte `cbor:"6,keyasint,omitzero"`
}

// Op implements Command.
func (*LockAcquire) Op() Op { return OpLockAcquire }

// LockGrant implements Acquirer.
func (c *LockAcquire) LockGrant() *Grant { return &c.Response }

// A downgrade from exclusive to shared admits other shared holders.
func (c *LockAcquire) unblocks(r Result) bool { return c.Shared && r.Status == OK }

// LockRenew extends the lease of a named lock, or is refused with NotHolder.
type LockRenew struct {
	Header                     `cbor:"1,keyasint,omitzero"`
	Returns[LockRenewResponse] `cbor:"-"`

	Token []byte        `cbor:"2,keyasint,omitzero"`
	Lease time.Duration `cbor:"3,keyasint,omitzero"` // 0: no expiry
	// FencingToken selects the holder if Token is empty, and never shortens its lease. Only the
	// daemon itself may use it.
	FencingToken uint64 `cbor:"4,keyasint,omitzero"`
	// Bound makes the locker bind the lock to Client's connection.
	Bound  bool        `cbor:"-"`
	Client *ClientInfo `cbor:"-"`
}

// Op implements Command.
func (*LockRenew) Op() Op { return OpLockRenew }

// LockRenewResponse is the response to LockRenew.
type LockRenewResponse struct {
	FencingToken uint64 `cbor:"1,keyasint,omitzero"`
}

// LockRelease releases a named lock if Token holds it.
type LockRelease struct {
	Header `cbor:"1,keyasint,omitzero"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*LockRelease) Op() Op { return OpLockRelease }

// LockInspect describes a named lock. Result.Found reports whether it is held.
type LockInspect struct {
	Header                       `cbor:"1,keyasint,omitzero"`
	Returns[LockInspectResponse] `cbor:"-"`

	Token []byte `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*LockInspect) Op() Op { return OpLockInspect }

// LockInspectResponse is the response to LockInspect.
type LockInspectResponse struct {
	Lock  LockInfo `cbor:"1,keyasint,omitzero"`
	Owned bool     `cbor:"2,keyasint,omitzero"` // Token holds the lock
}

// LockForceRelease releases a named lock without its token.
type LockForceRelease struct {
	Header `cbor:"1,keyasint,omitzero"`

	FencingToken uint64 `cbor:"2,keyasint,omitzero"` // grant to release; 0 releases all
}

// Op implements Command.
func (*LockForceRelease) Op() Op { return OpLockForceRelease }

// Revoke returns a command that releases the grant of this lock that has the fencing token.
func (l *LockInfo) Revoke(fencingToken uint64) Command {
	if l.Session {
		return &UnlockSession{
			Header:        Header{Keyspace: l.Keyspace},
			SessionFilter: SessionFilter{Handle: Handle(l.Name), OneBucket: true},
			FencingToken:  fencingToken,
		}
	}
	return &LockForceRelease{Header: ForKey(l.Keyspace, []byte(l.Name)), FencingToken: fencingToken}
}

// LocksResponse is a list of held locks.
type LocksResponse struct {
	Locks []LockInfo `cbor:"1,keyasint,omitzero"`
}

func concatLocks(parts []Command, limit int) LocksResponse {
	var all []LockInfo
	for _, part := range responses[LocksResponse](parts) {
		all = append(all, part.Locks...)
	}
	return LocksResponse{Locks: truncate(all, limit)}
}

// ListLocks lists the named locks of a keyspace, until it has listed Limit holders.
type ListLocks struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[LocksResponse] `cbor:"-"`

	NamePrefix []byte `cbor:"2,keyasint,omitzero"`
	Limit      int    `cbor:"3,keyasint,omitzero"`
}

// Op implements Command.
func (*ListLocks) Op() Op { return OpListLocks }

func (c *ListLocks) merge(parts []Command) { c.Response = concatLocks(parts, c.Limit) }

// ListHeldLocks lists named locks and session locks of all buckets, until it has listed Limit
// holders. NamePrefix and Header.Key exclude session locks, and Handle excludes named locks.
type ListHeldLocks struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[LocksResponse] `cbor:"-"`
	SessionFilter          `cbor:"2,keyasint,omitzero"`

	NamePrefix []byte `cbor:"3,keyasint,omitzero"`
	Limit      int    `cbor:"4,keyasint,omitzero"`
	// RevealSessions adds the IDs and tokens of session locks. Only the daemon itself may use it.
	RevealSessions bool `cbor:"5,keyasint,omitzero"`
}

// Op implements Command.
func (*ListHeldLocks) Op() Op { return OpListHeldLocks }

func (c *ListHeldLocks) merge(parts []Command) { c.Response = concatLocks(parts, c.Limit) }

// ListOldestLocks lists the Limit locks that have been held the longest, oldest first.
type ListOldestLocks struct {
	Header                 `cbor:"1,keyasint,omitzero"`
	Returns[LocksResponse] `cbor:"-"`

	Limit int `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*ListOldestLocks) Op() Op { return OpListOldestLocks }

func (c *ListOldestLocks) merge(parts []Command) {
	all := concatLocks(parts, math.MaxInt).Locks
	slices.SortStableFunc(all, func(a, b LockInfo) int { return cmp.Compare(a.Holders[0].Since, b.Holders[0].Since) })
	c.Response.Locks = truncate(all, c.Limit)
}
