package store

import "iter"

// This file has the commands that act on a selection of sessions.
//
// Invariant: a session ID never leaves the store in a Result, and IDs are only compared in full.
// That is why sessions are ended and unlocked here, instead of by a caller that lists them first.

// selectsSpace reports whether the command covers the sessions of a space.
func (c *Command) selectsSpace(sp *space) bool {
	if c.OneBucket && sp.name.Bucket != c.Space.Bucket {
		return false
	}
	return c.selectsNamespace(sp.name.Namespace())
}

// selectsSession reports whether x passes the command's Label, Handle and ExceptID filters.
func (c *Command) selectsSession(x *session) bool {
	if c.Label != nil && x.labelText() != string(c.Label) {
		return false
	}
	if c.Handle != "" && HandleOf(x.key) != c.Handle {
		return false
	}
	return !isSecret(x.key, c.ExceptID)
}

// candidates returns a superset of the selected sessions, from an index if there is one. The caller
// may remove sessions, or unlock the shard, between iterations.
func (sp *space) candidates(c *Command) iter.Seq[*session] {
	return func(yield func(*session) bool) {
		switch l := sp.labels[string(c.Label)]; {
		case len(c.Key) > 0:
			if x := sp.sessions[string(c.Key)]; x != nil {
				yield(x)
			}
		case c.Label == nil:
			for _, x := range sp.sessions {
				if !yield(x) {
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

// selectedSessions returns the live sessions that c selects, each with its locked shard.
func (s *Store) selectedSessions(c *Command) iter.Seq2[*shard, *session] {
	return func(yield func(*shard, *session) bool) {
		s.each(c, func(w *walk) bool {
			for _, sp := range w.spaces {
				if !c.selectsSpace(sp) {
					continue
				}
				for x := range sp.candidates(c) {
					if x.has(c.Now) && c.selectsSession(x) && !yield(w.shard, x) {
						return false
					}
					if !w.next() {
						return false
					}
				}
				if !w.next() {
					return false
				}
			}
			return true
		})
	}
}

func (s *Store) listSessions(c *Command) (r Result) {
	for _, x := range s.selectedSessions(c) {
		if len(r.Sessions) >= c.Limit {
			break
		}
		r.Sessions = append(r.Sessions, SessionInfo{
			Space: x.space.name, Handle: HandleOf(x.key), Size: len(x.data),
			ExpiresAt: x.expiresAt, Locked: x.hold.live(c.Now), Label: x.labelText(),
		})
	}
	return r
}

func (s *Store) endSessions(c *Command) (r Result) {
	for sh, x := range s.selectedSessions(c) {
		sh.destroySession(x, &Command{Op: OpSessionDestroy, Now: c.Now})
		r.N++
	}
	r.Changed = r.N > 0
	return r
}

// unlockSession searches the held locks, because a new session is locked before it has data.
func (s *Store) unlockSession(c *Command) (r Result) {
	s.each(c, func(w *walk) bool {
		for x := range w.held {
			matchesFence := c.Fence == 0 || c.Fence == x.hold.fence
			if matchesFence && c.selectsSpace(x.space) && HandleOf(x.key) == c.Handle {
				if w.lapseSession(x, &Command{Op: OpSessionForce, Now: c.Now}).Done {
					r.N++
				}
			}
			if !w.next() {
				return false
			}
		}
		return true
	})
	r.Changed = r.N > 0
	return r
}

// ExportedSession is a session including its ID and data.
type ExportedSession struct {
	ID        string
	Data      []byte // must not be modified
	ExpiresAt int64  // ms since 1970
}

// ExportSessions returns the sessions of a space that are live at now (ms since 1970). It is for
// offline tools that have loaded a data directory. It is deliberately not a command, so that no
// server can reach it through an executor.
func (s *Store) ExportSessions(space Space, now int64) []ExportedSession {
	var sessions []ExportedSession
	for _, x := range s.selectedSessions(&Command{Op: OpListSession, Now: now, Space: space, OneBucket: true}) {
		sessions = append(sessions, ExportedSession{ID: x.key, Data: x.data, ExpiresAt: x.expiresAt})
	}
	return sessions
}
