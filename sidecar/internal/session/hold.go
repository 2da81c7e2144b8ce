package session

import (
	"errors"
	"sync"
	"sync/atomic"
)

var (
	// ErrImportInProgress is returned while an import blocks the client's sessions. It is transient.
	ErrImportInProgress = errors.New("sessions are being imported")
	// ErrHoldTaken is returned when another client is importing the same sessions.
	ErrHoldTaken = errors.New("another session import is running")
)

// Scope is the sessions of one user in one namespace.
type Scope struct{ user, prefix string }

// Scope returns the client's sessions with this prefix.
func (a Access) Scope(prefix []byte) Scope {
	return Scope{user: a.caller.User, prefix: string(prefix)}
}

// ImportHolds blocks sessions during the final pass of an import. It is safe for concurrent use, and
// the zero value is ready to use.
type ImportHolds struct {
	byScope sync.Map // Scope to *Hold
}

// Hold blocks one Scope for all other clients until it is released.
type Hold struct {
	holds    *ImportHolds
	scope    Scope
	rejected atomic.Int64
}

// Acquire returns a hold on scope, or ErrHoldTaken. A client has at most one hold: current, which
// may be nil, is returned if it covers scope and is released otherwise.
func (h *ImportHolds) Acquire(scope Scope, current *Hold) (*Hold, error) {
	if current != nil && current.scope == scope {
		return current, nil
	}
	current.Release()
	hold := &Hold{holds: h, scope: scope}
	if _, isTaken := h.byScope.LoadOrStore(scope, hold); isTaken {
		return nil, ErrHoldTaken
	}
	return hold, nil
}

// Admit returns ErrImportInProgress if a hold other than the client's own blocks scope.
func (h *ImportHolds) Admit(scope Scope, own *Hold) error {
	entry, isHeld := h.byScope.Load(scope)
	if !isHeld || entry == own {
		return nil
	}
	entry.(*Hold).rejected.Add(1)
	return ErrImportInProgress
}

// Rejected returns how many requests the hold has blocked.
func (h *Hold) Rejected() int64 { return h.rejected.Load() }

// Release ends the hold. h may be nil.
func (h *Hold) Release() {
	if h != nil {
		h.holds.byScope.CompareAndDelete(h.scope, h)
	}
}
