package store

import (
	"strings"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// isInUse reports whether the session has data or a lock holder. sess may be nil.
func (sess *session) isInUse(now int64) bool {
	return sess != nil && (sess.exists(now) || sess.holder.active(now))
}

// excludes reports whether another user is using the ID. sess may be nil.
func (sess *session) excludes(c *command.Header) bool {
	return sess != nil && !c.Caller.MayAccess(sess.ownerName()) && sess.isInUse(c.Now)
}

// claimSession returns the entry that the caller is about to lock or write, creating it if sess is
// nil. Like the name of a deleted file, an ID that is no longer in use can pass to another user.
// The entry keeps its fencing history, so the previous owner's stale writes are still rejected.
func (sh *shard) claimSession(sess *session, c *command.Header) *session {
	if sess != nil && c.Caller.MayAccess(sess.ownerName()) {
		return sess
	}
	sess = sh.ensureSession(sess, c)
	sess.setOwner(c.Caller.User)
	return sess
}

// ownerNames maps each owner's name to the *string that its sessions share. Entries are never
// removed: they are Unix users, and only a privileged client can supply another name than its own.
//
// Package unique does not fit here. Its lookups can block until the garbage collector has finished
// marking, which takes a second in a large store and would stall the shard or the whole replica.
var ownerNames sync.Map

func internOwner(name string) *string {
	shared, found := ownerNames.Load(name)
	if !found {
		owned := strings.Clone(name)
		shared, _ = ownerNames.LoadOrStore(owned, &owned)
	}
	return shared.(*string)
}

func (sess *session) setOwner(name string) { sess.owner = internOwner(name) }

func (sess *session) ownerName() string {
	if sess.owner == nil {
		return ""
	}
	return *sess.owner
}
