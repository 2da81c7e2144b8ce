package locks

import (
	"bytes"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// backgroundCommitTime is how long a commit may be under way after its holder has left. It allows for
// the retries that follow a failover, but not for the election, during which no lock is granted either.
const backgroundCommitTime = time.Second

// openedSession is what the grant of a session lock has told its holder.
type openedSession struct {
	label     []byte        // see command.SessionOpenResponse.Label
	ttlMillis int64         // the remaining lifetime; negative if unknown
	wait      time.Duration // the client's lock_wait, which its next request will have too
}

func describeOpened(open *command.SessionOpen, r command.Result) openedSession {
	return openedSession{label: open.Response.Label, ttlMillis: open.Response.ExpiresAt - r.Now, wait: open.Wait}
}

// checkBackground clears cmd.Background unless the commit may be acknowledged before it is executed.
func (c *Client) checkBackground(cmd *command.SessionCommit) {
	h := c.findGranted(holdIDOf(cmd, cmd.Token))
	cmd.Background = h != nil && cmd.Release && h.outlastsCommit() && h.opened.isOnlyExtendedBy(cmd)
	if cmd.Background {
		cmd.Lease = h.lease
	}
}

// outlastsCommit reports whether the lock keeps the session alive until the commit arrives, and the
// visitor's next request waits that long. Renewals do not count, because they may have failed.
func (h *heldLock) outlastsCommit() bool {
	return h.lease-time.Since(h.acquiredAt) >= backgroundCommitTime && h.opened.wait >= backgroundCommitTime
}

// isOnlyExtendedBy reports whether losing cmd would cost the session nothing but lifetime. A regenerated
// ID, a new label and a shorter lifetime all restrict who can use the session, so they must not be lost.
func (s openedSession) isOnlyExtendedBy(cmd *command.SessionCommit) bool {
	keepsLabel := cmd.Label == nil || bytes.Equal(cmd.Label, s.label)
	extendsLifetime := 0 <= s.ttlMillis && s.ttlMillis <= cmd.TTLMillis
	return keepsData(cmd) && keepsLabel && extendsLifetime && !cmd.Protect && cmd.Merge == nil
}

// keepsData reports whether cmd stores at most an empty session, or bookkeeping that gives way to a
// concurrent write.
func keepsData(cmd *command.SessionCommit) bool {
	if cmd.Touch {
		return phpsession.IsEmpty(cmd.Value)
	}
	return cmd.Bookkeeping && cmd.Revision != 0 && cmd.OnConflict == command.ConflictMerge
}
