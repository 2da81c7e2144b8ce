package locks

import (
	"bytes"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// lateReleaseWait is ample for a release to reach the leader. Few requests wait that long for a holder
// that is still running, because the session's later holders then await their release.
const lateReleaseWait = 250 * time.Millisecond

// openedSession is what the grant of a session lock has told its holder.
type openedSession struct {
	label     []byte // see command.SessionOpenResponse.Label
	ttlMillis int64  // the remaining lifetime; negative if the holder must await its commit
	exists    bool
}

func describeOpened(open *command.SessionOpen, r command.Result) openedSession {
	return openedSession{label: open.Response.Label, ttlMillis: open.Response.ExpiresAt - r.Now, exists: r.Found}
}

// MinWait returns how long cmd must wait after a Busy result, whatever its timeout, because the holder
// may have ended already.
func (l *Locker) MinWait(cmd command.Acquirer) time.Duration {
	open, isSession := cmd.(*command.SessionOpen)
	if isCluster := l.cfg.PollInterval > 0; isCluster && isSession && !open.WritesIfBusy && open.Response.ExpiresAt != 0 {
		return lateReleaseWait
	}
	return 0
}

// checkBackground clears cmd.Background unless the commit may be acknowledged before it is executed.
func (c *Client) checkBackground(cmd *command.SessionCommit) {
	h := c.findGranted(holdIDOf(cmd, cmd.Token))
	cmd.Background = h != nil && cmd.Release && h.outlastsCommit() && h.opened.isOnlyExtendedBy(cmd)
	if cmd.Background {
		cmd.Lease = h.lease
	}
}

// outlastsCommit reports whether the lock lasts until the commit arrives, and the session for as long as
// that is repeated. Renewals do not count, because they may have failed.
func (h *heldLock) outlastsCommit() bool {
	held := time.Since(h.acquiredAt)
	mayExpire := h.opened.exists && Milliseconds(max(0, h.opened.ttlMillis))-held < max(command.MinBackgroundLifetime, h.lease)
	return h.lease-held >= command.BackgroundCommitTime && !mayExpire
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
