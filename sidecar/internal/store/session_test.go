package store

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// open opens a session; an empty token takes no lock.
func (fx *fixture) open(id, token string, lease int64) openReply {
	return commandtest.Run(fx.apply, &command.SessionOpen{
		Header: forKey(id),
		Claim: command.Claim{
			Token:  []byte(token),
			Lease:  millis(lease),
			Client: &command.ClientInfo{PID: 7, Route: token + ".php"},
		},
		ReadIfBusy: true,
	})
}

// commit applies c to a session, with a default TTL of one minute.
func (fx *fixture) commit(id string, c *command.SessionCommit) commitReply {
	c.Key = []byte(id)
	if c.TTLMillis == 0 {
		c.TTLMillis = 60_000
	}
	return commandtest.Run(fx.apply, c)
}

// write commits data and releases the lock.
func (fx *fixture) write(id, token string, fencingToken uint64, data string) commitReply {
	return fx.commit(id, &command.SessionCommit{
		Guard:   command.Guard{Token: []byte(token), FencingToken: fencingToken},
		Value:   []byte(data),
		Release: true,
	})
}

// sessionData returns the session's data, or "<missing>".
func (fx *fixture) sessionData(id string) string {
	r := fx.open(id, "", 0)
	if !r.Found {
		return missing
	}
	return string(r.Response.Value)
}

func assertRejected(t testing.TB, name string, r command.Result, reasons ...command.Reason) {
	t.Helper()
	if r.Status != command.Refused {
		t.Errorf("%s: status = %d, want rejection with one of %v", name, r.Status, reasons)
		return
	}
	if !slices.Contains(reasons, r.Reason) {
		t.Errorf("%s: reason = %v, want one of %v", name, r.Reason, reasons)
	}
}

func TestSession_ExistsWithEmptyData(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: nil})
	if r := fx.open("id", "", 0); !r.Found || len(r.Response.Value) != 0 {
		t.Errorf("open = %+v, want an empty session", r)
	}
	if r := fx.apply(&command.SessionExists{Header: forKey("id")}); !r.Found {
		t.Error("empty session was not found")
	}
	if n := commandtest.Run(fx.apply, &command.GetStats{}).Response.Sessions; n != 1 {
		t.Errorf("Stats.Sessions = %d, want 1", n)
	}
}

func TestOpen_BusyReturnsDataHolderAndFencingToken(t *testing.T) {
	fx := newFixture(t)
	a := fx.open("id", "a", 5000)
	fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken},
		Value: []byte("x"),
	})
	fx.now += 100
	r := fx.open("id", "b", 5000)
	if r.Status != command.Busy || r.Response.Locked || string(r.Response.Value) != "x" || !r.Found {
		t.Errorf("contended open = %+v, want Busy with data", r)
	}
	if h := r.Response.Holder; h == nil || h.Token != "a" || h.Client.PID != 7 ||
		h.Client.Route != "a.php" || h.Since != fx.now-100 || h.FencingToken != a.Response.FencingToken {
		t.Errorf("unexpected holder %+v", r.Response.Holder)
	}
	if r.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("fencing token = %d, want more than the holder's %d",
			r.Response.FencingToken, a.Response.FencingToken)
	}
	// Waiters poll, possibly from another node, so the data is only sent on request.
	r = commandtest.Run(fx.apply, &command.SessionOpen{
		Header: forKey("id"), Claim: command.Claim{Token: []byte("c"), Lease: time.Second},
	})
	if r.Status != command.Busy || r.Found || len(r.Response.Value) > 0 || r.Response.Holder == nil {
		t.Errorf("open without ReadIfBusy = %+v, want Busy without data", r)
	}
}

// Once the entry is purged, the store cannot tell whether the lock was superseded.
func TestCommit_RejectedAfterRetentionPeriod(t *testing.T) {
	fx := newFixture(t)
	a := fx.open("id", "a", 1000)
	fx.now += 1000 + retentionMillis
	assertRejected(t, "the write",
		fx.write("id", "a", a.Response.FencingToken, "too late").Result, command.TokenExpired)
	fx.assertEmpty()
}

func TestCommit_UnaffectedByPurgeInSameShard(t *testing.T) {
	fx := newFixture(t)
	one, other := string(sameShardKeys()[0]), string(sameShardKeys()[1])
	a := fx.open(one, "a", 1000)
	fx.now++
	fx.open(other, "b", 1000)
	// The release purges the entry and raises maxPurgedToken.
	fx.apply(&command.SessionRelease{Header: forKey(other), Token: []byte("b")})
	if r := fx.write(one, "a", a.Response.FencingToken, "mine"); !r.Applied {
		t.Errorf("holder's write was rejected: %v", r.Reason)
	}
}

func TestCommit_FencingSurvivesStateLoss(t *testing.T) {
	old := newFixture(t)
	a := old.open("id", "a", 1000)
	fx := newFixture(t)
	fx.now += 500
	r := fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken},
		Value: []byte("x"),
	})
	if !r.Applied {
		t.Fatalf("uncontended write was rejected: %v", r.Reason)
	}
	b := fx.open("id", "b", 1000)
	if !b.Response.Locked || b.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("next grant = %+v, want a fencing token above %d", b, a.Response.FencingToken)
	}
	assertRejected(t, "holder from before the restart",
		fx.write("id", "a", a.Response.FencingToken, "y").Result, command.Superseded)
}

func TestCommit_RejectsForgedFencingToken(t *testing.T) {
	fx := newFixture(t)
	for _, fencingToken := range []uint64{uint64(fx.now+1) << logicalBits, math.MaxInt64, math.MaxUint64} {
		assertRejected(t, "locked write", fx.commit("id", &command.SessionCommit{
			Guard: command.Guard{Token: []byte("a"), FencingToken: fencingToken},
		}).Result, command.NotHolder)
		assertRejected(t, "unlocked write", fx.commit("id", &command.SessionCommit{
			Guard: command.Guard{FencingToken: fencingToken},
		}).Result, command.NotHolder)
	}
	if r := fx.open("id", "b", 1000); r.Response.FencingToken >= uint64(fx.now+1)<<logicalBits {
		t.Error("forged fencing token advanced the revision")
	}
}

func TestExpiry_LargeDurationsDoNotOverflow(t *testing.T) {
	fx := newFixture(t)
	for i, n := range []int64{math.MaxInt64, math.MaxInt64 - fx.now, math.MaxInt64 - fx.now + 1, 1 << 62} {
		id := fmt.Sprint("id", i)
		a := fx.open(id, "a", n)
		fx.commit(id, &command.SessionCommit{
			Guard:     command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken},
			Value:     []byte("x"),
			TTLMillis: n,
		})
		fx.acquire(id, "a", n, false)
		fx.set(id, "x", n)
		fx.sweep()
		if fx.open(id, "b", 1).Status != command.Busy ||
			fx.acquire(id, "b", 1, false).Status != command.Busy {
			t.Errorf("lease of %d ms expired immediately", n)
		}
		if session, value, left := fx.sessionData(id), fx.get(id), fx.ttl(id); session != "x" ||
			value != "x" || left <= 0 {
			t.Errorf("TTL of %d ms: session = %q, value = %q, remaining TTL = %d ms", n, session, value, left)
		}
	}
	fx.assertInvariants()
}

func TestSession_IsLockedOnlyDuringLease(t *testing.T) {
	fx := newFixture(t)
	isLocked := func() bool {
		return commandtest.Run(fx.apply, &command.SessionExists{Header: forKey("id"), Token: []byte("a")}).Response.Locked
	}
	fx.open("id", "a", 1000)
	fx.now += 999
	if !isLocked() {
		t.Error("an active lease was not reported")
	}
	fx.now++
	if isLocked() {
		t.Error("an expired lease was reported as held")
	}
}

// A touch draws no revision of its own, so it must account for a token whose grant was lost.
func TestSession_NeverReissuesAcceptedFencingToken(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("data")})
	fx.now++
	lost := command.Guard{Token: []byte("a"), FencingToken: uint64(fx.now) << logicalBits}
	if r := fx.commit("id", &command.SessionCommit{Guard: lost, Touch: true}); !r.Applied {
		t.Fatalf("touch = %+v, want it applied", r)
	}
	if next := fx.open("id", "b", 1000).Response.FencingToken; next <= lost.FencingToken {
		t.Errorf("the next fencing token is %d, want more than %d", next, lost.FencingToken)
	}
}
