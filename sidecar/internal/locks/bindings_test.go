package locks

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestRelease_ByAnotherClientStopsRenewals(t *testing.T) {
	for _, kind := range boundLockKinds {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			f.mustAcquire(c, kind("a"))
			f.newClient().Do(f.ctx, release(kind("a")))
			time.Sleep(time.Minute)
			renewals := len(f.callTimes(command.OpSessionRenew, "a")) + len(f.callTimes(command.OpLockRenew, "a"))
			if renewals > 0 || !f.isFree(kind("")) {
				t.Errorf("the released lock was renewed %d times", renewals)
			}
		})
	}
}

func TestClose_RemovesBindings(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		c.Close()
		if n := len(f.locker.bindings.clients); n > 0 {
			t.Errorf("%d bindings remain", n)
		}
	})
}
