package store

import (
	"bytes"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// importSkewMillis absorbs the error of expiry times that are computed from a relative TTL.
const importSkewMillis = int64(10 * time.Second / time.Millisecond)

// isUnusedImport reports whether the session is exactly what an import stored, and is not locked.
func (sess *session) isUnusedImport(now int64) bool {
	return sess.exists(now) && !sess.holder.active(now) && sess.imported
}

// isKnown reports whether the ID has data, a lock or a tombstone. sess may be nil.
func (sess *session) isKnown(now int64) bool {
	return sess != nil && (sess.isInUse(now) || now < sess.tombstoneUntil)
}

func (sh *shard) importSession(sess *session, c *command.SessionImport) command.Result {
	if c.Remove {
		return sh.removeImport(sess, c)
	}
	expiresAt := saturatingAdd(c.Now, c.TTLMillis)
	c.Response.Outcome = command.ImportCopied
	switch {
	case !sess.isKnown(c.Now):
	case !sess.isUnusedImport(c.Now):
		return sh.rejectImport(sess, c, expiresAt)
	case !c.IsLatest && expiresAt < sess.expiresAt-importSkewMillis:
		c.Response.Outcome = command.ImportNewer // imported from another source
		return command.Result{}
	case bytes.Equal(sess.data, c.Value):
		c.Response.Outcome = command.ImportUnchanged
	}
	commit := command.SessionCommit{Header: c.Header, Value: c.Value, Label: []byte{}, TTLMillis: c.TTLMillis, Protect: true}
	if need := (demand{class: command.ProtectedSessions, bytes: sess.growth(&commit), isImport: true}); !sh.fits(need) {
		return sh.outOfMemory(need)
	}
	r := sh.writeSession(sess, &commit)
	if !r.Applied {
		return r
	}
	sess = sh.lookupSession(&c.Header)
	sess.imported = true
	sh.noteImport(sess)
	// A destroy never shortens tombstoneUntil, so the entry outlives the source's version.
	sess.tombstoneUntil = expiresAt
	sh.saveSession(sess, c.Now, State)
	return r
}

// rejectImport retains the entry until the source's version expires, so that later imports are
// rejected as well.
func (sh *shard) rejectImport(sess *session, c *command.SessionImport, expiresAt int64) command.Result {
	c.Response.Outcome = command.ImportEnded
	if sess.isInUse(c.Now) {
		c.Response.Outcome = command.ImportNewer
	}
	if expiresAt > sess.tombstoneUntil {
		sess.tombstoneUntil = expiresAt
		sh.saveSession(sess, c.Now, State)
	}
	return command.Result{}
}

// removeImport leaves no tombstone, because PHP can reuse the ID in the source after a logout.
func (sh *shard) removeImport(sess *session, c *command.SessionImport) command.Result {
	if !sess.isUnusedImport(c.Now) {
		return command.Result{}
	}
	sh.reportEnding(sess, command.EndDestroyed, "", c.Now)
	sh.setData(sess, nil)
	sess.tombstoneUntil = 0
	sh.saveSession(sess, c.Now, State)
	c.Response.Outcome = command.ImportRemoved
	return command.Result{Applied: true}
}

// EstimateImportCost returns about the bytes that a store charges for an imported session.
func EstimateImportCost(prefix, id, owner string, data []byte) int64 {
	return sessionCost(command.Keyspace{Bucket: prefix}, len(id), len(data)) + ownerCost(owner)
}

// MeasureImportRoom returns up to how many bytes of protected sessions a store admits imports, and how
// many of those it retains however much the cache grows. s.Limit must not be 0.
func MeasureImportRoom(s command.Stats) (admitted, guaranteed int64) {
	u := usage{limit: s.Limit}
	u.reserved.Store(s.NearCacheBytes)
	b := u.budget(demand{isImport: true})
	b.unevictable = s.UnevictableBytes
	b.evictable = max(0, s.ValueBytes-s.UnevictableBytes)
	admitted = b.sessionRoom() - s.LabeledBytes

	b.evictable = b.valueShare()
	_, guaranteed = b.sessionShares(s.LabeledBytes)
	return max(0, admitted), max(0, min(admitted, guaranteed))
}
