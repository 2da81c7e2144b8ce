package cluster

import "testing"

// TestCancel_ReleasesOnlyNewGrants uses the same names on every node, so that both the leader and
// the nodes that forward to it are covered.
func TestCancel_ReleasesOnlyNewGrants(t *testing.T) {
	t.Parallel()
	for _, n := range startCluster(t, config{servers: 3}).nodes {
		n.callWithRetry("lock.acquire", "name", "old", "token", "t")
		c := n.Dial("s")
		c.MustCall("lock.acquire", "name", "old", "token", "t")
		c.MustCall("lock.acquire", "name", "new", "token", "t")
		c.MustCall("session.open", "id", "new", "token", "t")
		sessionIsLocked := func() bool { return c.MustCall("session.is_locked", "id", "new", "token", "t") == true }
		if !sessionIsLocked() {
			t.Error("the session is not reported as locked")
		}

		c.MustCall("server.cancel", "request_id", 1, "count", 100)

		if c.MustCall("lock.info", "name", "old") == nil {
			t.Error("a lock from before the canceled requests was released")
		}
		if c.MustCall("lock.info", "name", "new") != nil || sessionIsLocked() {
			t.Error("a canceled grant is still held")
		}
	}
}
