package store

import (
	"crypto/subtle"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// lockHolder is one acquisition of a lock. Its token is never empty.
type lockHolder struct {
	token        string
	owner        string // see command.LockAcquire.Owner; usually empty
	extraSlots   uint64 // the weight minus 1
	fencingToken uint64
	acquiredAt   int64
	expiresAt    int64               // lease expiry; 0 means never
	bound        bool                // the lock is tied to the client's connection
	revoked      bool                // the lease was revoked and cannot be renewed
	client       *command.ClientInfo // never nil
}

// hasToken reports whether token identifies this holder, even if its lease has expired. h may be
// nil.
func (h *lockHolder) hasToken(token []byte) bool {
	return h != nil && constantTimeEqual(h.token, token)
}

// constantTimeEqual compares a secret with untrusted input. Its duration depends only on their
// lengths.
func constantTimeEqual(secret string, input []byte) bool {
	return subtle.ConstantTimeCompare(bytesOf(secret), input) == 1
}

// weight returns the number of semaphore slots that h occupies.
func (h *lockHolder) weight() uint64 { return 1 + h.extraSlots }

// bytesOf returns the bytes of s without copying. They must not be modified.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// stringOf returns b as a string without copying. It must not be retained, because b may change.
func stringOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// active reports whether the lock is held at now. h may be nil.
func (h *lockHolder) active(now int64) bool {
	return h != nil && (h.expiresAt == 0 || now < h.expiresAt)
}

// boundLockOverhead is the memory that the daemon uses to renew a connection-bound lock, excluding
// the lock name.
const boundLockOverhead = 420

const clientInfoSize = int(unsafe.Sizeof(command.ClientInfo{}))

// cost estimates the memory that h references, excluding the struct itself.
func (h *lockHolder) cost(nameLen int) int64 {
	cost := allocSize(len(h.token)) + allocSize(len(h.owner)) + allocSize(clientInfoSize)
	cost += allocSize(len(h.client.SAPI)) + allocSize(len(h.client.Route))
	if h.bound {
		cost += boundLockOverhead + allocSize(nameLen)
	}
	return cost
}

func (h *lockHolder) info() command.Holder {
	return command.Holder{
		Token:        h.token,
		FencingToken: h.fencingToken,
		Since:        h.acquiredAt,
		Until:        h.expiresAt,
		Bound:        h.bound,
		Client:       *h.client,
	}
}

// redactedInfo is like info but omits the token, which listings must not reveal.
func (h *lockHolder) redactedInfo() command.Holder {
	info := h.info()
	info.Token = ""
	return info
}

// busyResult reports h as the holder that blocks an acquisition.
func (h *lockHolder) busyResult(grant *command.Grant) command.Result {
	grant.Holder = new(h.info())
	return command.Result{Status: command.Busy}
}

// leaseDeadline returns when a lease that starts at now expires, or 0 for an unlimited lease.
func leaseDeadline(now, lease int64) int64 {
	if lease == 0 {
		return 0
	}
	return saturatingAdd(now, lease)
}

// saturatingAdd returns now + d. It returns the maximum time on overflow or if d is not positive.
func saturatingAdd(now, d int64) int64 {
	if sum := now + d; sum > now {
		return sum
	}
	return 1<<63 - 1
}

// newHolder returns the holder for a claim. The caller assigns the fencing token.
func newHolder(c *command.Claim, now int64) lockHolder {
	h := lockHolder{
		token:      string(c.Token),
		acquiredAt: now,
		expiresAt:  leaseDeadline(now, c.Lease.Milliseconds()),
		bound:      c.Bound,
		client:     c.Client,
	}
	if h.client == nil {
		h.client = new(command.ClientInfo)
	}
	return h
}
