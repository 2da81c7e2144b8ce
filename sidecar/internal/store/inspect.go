package store

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// This file lets operators see what the store holds, and how sessions have left it.

// OnSessionEnd registers an observer of the sessions that commands and sweeps end, but not of replayed
// records. now is the store's time, like Ending.At. observe runs with the shard locked. Call
// OnSessionEnd before using the store.
func (s *Store) OnSessionEnd(observe func(ending command.Ending, now int64)) {
	s.observeEnding = observe
}

// reportEnding must precede the removal of a session's data or label. If that has already expired,
// the expiry is the cause. by is empty unless a client has ended the session.
func (sh *shard) reportEnding(sess *session, cause command.EndCause, by string, now int64) {
	if sh.store.observeEnding == nil || !sess.isCounted() {
		return
	}
	ending := command.Ending{
		Keyspace: sess.keyspace.name, Handle: command.HandleOf(sess.key), Label: sess.labelText(), Owner: sess.owner,
		Cause: cause, By: by, At: now,
	}
	if !sess.exists(now) {
		ending.Cause = command.EndExpired
		ending.At = sess.expiresAt
	}
	sh.store.observeEnding(ending, now)
}

// reportReplacement must follow the first write of the session that replaces another.
func (sh *shard) reportReplacement(successor *session, c *command.SessionCommit) {
	if sh.store.observeEnding == nil || c.Replaces == "" {
		return
	}
	sh.store.observeEnding(command.Ending{
		Keyspace: successor.keyspace.name, Handle: c.Replaces, Label: successor.labelText(), Owner: successor.owner,
		Cause: command.EndReplaced, Successor: command.HandleOf(successor.key), At: c.Now,
	}, c.Now)
}

func (sess *session) describe(now int64) command.SessionInfo {
	return command.SessionInfo{
		Keyspace: sess.keyspace.name, Handle: command.HandleOf(sess.key), Size: len(sess.data),
		ExpiresAt: sess.expiresAt, Locked: sess.holder.active(now), Label: sess.labelText(),
		Owner: sess.owner,
	}
}

// maxReadSessions bounds the response if a client has stored one ID in many namespaces.
const maxReadSessions = 4

func (s execution) readSessions(c *command.ReadSessions) command.Result {
	r := &c.Response
	for _, sess := range s.selectedSessions(c, &c.SessionFilter) {
		if c.Handle == "" || len(r.Sessions) == maxReadSessions {
			break
		}
		r.Sessions = append(r.Sessions, command.SessionWithData{SessionInfo: sess.describe(c.Now), Data: sess.data})
	}
	return command.Result{}
}

// listLargest collects up to twice the limit before it trims, so that its time is linear in the
// number of values in whatever order they come.
func (s execution) listLargest(c *command.ListLargest) command.Result {
	r := &c.Response
	var minBytes int64
	s.forEachShard(c, func(w *walker) bool {
		for b := range w.buckets.All() {
			for v := range b.values.All() {
				if !c.AllBuckets && b.name != c.Keyspace {
					break
				}
				if v.cost() >= minBytes && !v.expired(c.Now) {
					r.Values = append(r.Values, command.ValueInfo{
						Bucket: b.name.Bucket, Key: v.Key(), Bytes: v.cost(), TTLMillis: v.ttlMillis(c.Now), IsHash: v.hash() != nil,
					})
				}
				if c.Limit > 0 && len(r.Values) >= 2*c.Limit {
					r.Trim(c.Limit)
					minBytes = r.Values[c.Limit-1].Bytes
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
	r.Trim(c.Limit)
	return command.Result{}
}
