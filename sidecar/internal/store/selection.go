package store

import (
	"iter"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// This file has the commands that act on a selection of sessions.
//
// Invariant: a session ID never leaves the store in a response, and IDs are only compared in full.
// That is why sessions are ended and unlocked here, instead of by a caller that lists them first.

// matches reports whether f selects the sessions of the space. bucket is that of the command.
func (sp *space) matches(f *command.SessionFilter, bucket string) bool {
	if f.OneBucket && sp.name.Bucket != bucket {
		return false
	}
	namespace := sp.name.Namespace()
	if f.User != "" && namespace.User != f.User {
		return false
	}
	return f.Prefix == nil || namespace.Prefix == string(f.Prefix)
}

// matches reports whether x passes the Label, Handle and ExceptID filters.
func (x *session) matches(f *command.SessionFilter) bool {
	if f.Label != nil && x.labelText() != string(f.Label) {
		return false
	}
	if f.Handle != "" && command.HandleOf(x.key) != f.Handle {
		return false
	}
	return !isSecret(x.key, f.ExceptID)
}

// candidates returns a superset of the selected sessions, from an index if there is one. The caller
// may remove sessions, or unlock the shard, between iterations.
func (sp *space) candidates(id, label []byte) iter.Seq[*session] {
	return func(yield func(*session) bool) {
		switch l := sp.labels[string(label)]; {
		case len(id) > 0:
			if x := sp.sessions[string(id)]; x != nil {
				yield(x)
			}
		case label == nil:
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
func (s *Store) selectedSessions(c command.Command, f *command.SessionFilter) iter.Seq2[*shard, *session] {
	return func(yield func(*shard, *session) bool) {
		s.each(c, func(w *walk) bool {
			for _, sp := range w.spaces {
				if !sp.matches(f, w.c.Keyspace.Bucket) {
					continue
				}
				for x := range sp.candidates(w.c.Key, f.Label) {
					if x.has(w.c.Now) && x.matches(f) && !yield(w.shard, x) {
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

func (s *Store) listSessions(c *command.ListSessions) command.Result {
	r := &c.Response
	for _, x := range s.selectedSessions(c, &c.SessionFilter) {
		if len(r.Sessions) >= c.Limit {
			break
		}
		r.Sessions = append(r.Sessions, command.SessionInfo{
			Keyspace: x.space.name, Handle: command.HandleOf(x.key), Size: len(x.data),
			ExpiresAt: x.expiresAt, Locked: x.hold.live(c.Now), Label: x.labelText(),
		})
	}
	return command.Result{}
}

func (s *Store) endSessions(c *command.EndSessions) command.Result {
	r := &c.Response
	for sh, x := range s.selectedSessions(c, &c.SessionFilter) {
		sh.destroySession(x, &command.SessionDestroy{Header: command.Header{Now: c.Now}})
		r.Count++
	}
	return command.Result{Changed: r.Count > 0}
}

// unlockSession searches the held locks, because a new session is locked before it has data.
func (s *Store) unlockSession(c *command.UnlockSession) command.Result {
	r := &c.Response
	s.each(c, func(w *walk) bool {
		for x := range w.held {
			matchesFence := c.FencingToken == 0 || c.FencingToken == x.hold.fence
			if matchesFence && x.space.matches(&c.SessionFilter, c.Keyspace.Bucket) && command.HandleOf(x.key) == c.Handle {
				if w.revokeLease(x, c.Now) {
					r.Count++
				}
			}
			if !w.next() {
				return false
			}
		}
		return true
	})
	return command.Result{Changed: r.Count > 0}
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
func (s *Store) ExportSessions(space command.Keyspace, now int64) []ExportedSession {
	var sessions []ExportedSession
	c := &command.ListSessions{
		Header:        command.Header{Now: now, Keyspace: space},
		SessionFilter: command.SessionFilter{OneBucket: true},
	}
	for _, x := range s.selectedSessions(c, &c.SessionFilter) {
		sessions = append(sessions, ExportedSession{ID: x.key, Data: x.data, ExpiresAt: x.expiresAt})
	}
	return sessions
}
