package store

import (
	"iter"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// This file implements the commands that act on a selection of sessions.
//
// Invariant: a session ID never leaves the store in a response, and IDs are only compared in full.
// That is why sessions are ended and unlocked here, instead of by a caller that lists them first.

// matches reports whether f selects this keyspace. bucket is the command's bucket.
func (ks *keyspace) matches(f *command.SessionFilter, bucket string) bool {
	if f.OneBucket && ks.name.Bucket != bucket {
		return false
	}
	if f.Prefix == nil {
		return true
	}
	prefix, wanted := ks.name.Namespace().Prefix, stringOf(f.Prefix)
	if prefix == wanted || !f.IncludesLongerPrefixes {
		return prefix == wanted
	}
	// Clients join a directory and a name with two slashes.
	return wanted == "" || strings.HasPrefix(prefix, wanted+"//") || strings.HasSuffix(prefix, "//"+wanted)
}

// matches reports whether sess passes the User, Label, Handle and ExceptID filters.
func (sess *session) matches(f *command.SessionFilter) bool {
	if f.User != "" && sess.owner != f.User {
		return false
	}
	if f.Label != nil && sess.labelText() != string(f.Label) {
		return false
	}
	if f.Handle != "" && !f.Handle.Identifies(sess.key) {
		return false
	}
	return !constantTimeEqual(sess.key, f.ExceptID)
}

// candidates returns a superset of the selected sessions, from an index if there is one. The caller
// may remove sessions, or unlock the shard, between iterations.
func (ks *keyspace) candidates(id, label []byte) iter.Seq[*session] {
	return func(yield func(*session) bool) {
		switch l := ks.labels.Get(stringOf(label)); {
		case len(id) > 0:
			if sess := ks.sessions.Get(stringOf(id)); sess != nil {
				yield(sess)
			}
		case label == nil:
			for sess := range ks.sessions.All() {
				if !yield(sess) {
					return
				}
			}
		case l != nil:
			// Backwards, because a removed session is replaced by the last one.
			for i := len(l.sessions) - 1; i >= 0; i-- {
				if i < len(l.sessions) && !yield(l.sessions[i]) {
					return
				}
			}
		}
	}
}

// selectedKeyspaces yields the shard's keyspaces that f selects, except those of temporary copies.
func (w *walker) selectedKeyspaces(f *command.SessionFilter) iter.Seq[*keyspace] {
	return func(yield func(*keyspace) bool) {
		isSelected := func(ks *keyspace) bool { return !ks.name.HoldsCopies() && ks.matches(f, w.header.Keyspace.Bucket) }
		if f.Prefix != nil && !f.IncludesLongerPrefixes {
			if ks := w.keyspaces.Get(stringOf(f.Prefix)); ks != nil && isSelected(ks) {
				yield(ks)
			}
			return
		}
		for ks := range w.keyspaces.All() {
			if !isSelected(ks) {
				w.visited++ // the caller's next advance yields for it
			} else if !yield(ks) {
				return
			}
		}
	}
}

// selectedSessions returns the live sessions that c selects, each with its locked shard.
func (s execution) selectedSessions(c command.Command, f *command.SessionFilter) iter.Seq2[*shard, *session] {
	return func(yield func(*shard, *session) bool) {
		s.forEachShard(c, func(w *walker) bool {
			for ks := range w.selectedKeyspaces(f) {
				for sess := range ks.candidates(w.header.Key, f.Label) {
					isListed := sess.exists(w.header.Now) || (f.IncludesUnstored && sess.isKnown(w.header.Now))
					if isListed && sess.matches(f) && !yield(w.shard, sess) {
						return false
					}
					if !w.advance() {
						return false
					}
				}
				if !w.advance() {
					return false
				}
			}
			return true
		})
	}
}

func (s execution) listSessions(c *command.ListSessions) command.Result {
	r := &c.Response
	for _, sess := range s.selectedSessions(c, &c.SessionFilter) {
		if len(r.Sessions) >= c.Limit {
			break
		}
		r.Sessions = append(r.Sessions, sess.describe(c.Now))
	}
	return command.Result{}
}

func (s execution) endSessions(c *command.EndSessions) command.Result {
	s.forEachShard(c, func(w *walker) bool {
		w.firstReadToken = 0 // the filter cannot find a session that has expired under a running request
		return true
	})
	r := &c.Response
	for sh, sess := range s.selectedSessions(c, &c.SessionFilter) {
		sh.reportEnding(sess, c.Cause, c.By, c.Now)
		sh.endSession(sess, c.Now)
		r.Count++
	}
	return command.Result{Changed: r.Count > 0}
}

// endSession destroys a session without the knowledge of its site, which may be migrating and still have
// it in the old store. The tombstone therefore says so, for as long as the session would have lasted.
func (sh *shard) endSession(sess *session, now int64) {
	sh.leaveTombstone(sess, now)
	sess.expiresAt = max(sess.expiresAt, sess.tombstoneUntil)
	sess.tombstoneUntil = sess.expiresAt
	sess.protected = true
	sh.saveSession(sess, now, State)
}

// wasEnded reports whether the entry is the tombstone of endSession. sess may be nil.
func (sess *session) wasEnded(now int64) bool {
	return sess != nil && sess.data == nil && sess.destroyRevision != 0 && now < min(sess.expiresAt, sess.tombstoneUntil)
}

// unlockSession searches the held locks, because a new session is locked before it has data.
func (s execution) unlockSession(c *command.UnlockSession) command.Result {
	r := &c.Response
	s.forEachShard(c, func(w *walker) bool {
		for sess := range w.lockedSessions() {
			matchesToken := c.FencingToken == 0 || c.FencingToken == sess.holder.fencingToken
			if matchesToken && sess.keyspace.matches(&c.SessionFilter, c.Keyspace.Bucket) &&
				c.Handle != "" && sess.matches(&c.SessionFilter) {
				if w.revokeLease(sess, c.Now) {
					r.Count++
				}
			}
			if !w.advance() {
				return false
			}
		}
		return true
	})
	return command.Result{Changed: r.Count > 0}
}
