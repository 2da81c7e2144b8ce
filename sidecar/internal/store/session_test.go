package store

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// open opens a session; an empty token takes no lock.
func (d *desk) open(id, token string, lease int64) openReply {
	return commandtest.Run(d.do, &command.SessionOpen{
		Header:     forKey(id),
		Claim:      command.Claim{Token: []byte(token), Lease: millis(lease), Client: &command.ClientInfo{PID: 7, Script: token + ".php"}},
		ReadIfBusy: true,
	})
}

// commit writes a session as c says.
func (d *desk) commit(id string, c *command.SessionCommit) commitReply {
	c.Key = []byte(id)
	if c.TTLMillis == 0 {
		c.TTLMillis = 60_000
	}
	return commandtest.Run(d.do, c)
}

// write commits data under the grant of an open, and releases it.
func (d *desk) write(id, token string, fence uint64, data string) commitReply {
	return d.commit(id, &command.SessionCommit{
		Guard:   command.Guard{Token: []byte(token), FencingToken: fence},
		Value:   []byte(data),
		Release: true,
	})
}

// peek returns the session's data, or "<missing>".
func (d *desk) peek(id string) string {
	r := d.open(id, "", 0)
	if !r.Found {
		return missing
	}
	return string(r.Response.Value)
}

func wantRefused(t *testing.T, what string, r command.Result, why ...command.Reason) {
	t.Helper()
	if r.Status != command.Refused {
		t.Errorf("%s: status %d, want refused (%v)", what, r.Status, why)
		return
	}
	for _, w := range why {
		if r.Reason == w {
			return
		}
	}
	t.Errorf("%s: refused because %v, want %v", what, r.Reason, why)
}

func TestEmptyDataIsARecord(t *testing.T) {
	d := newDesk(t)
	d.commit("id", &command.SessionCommit{Value: nil})
	if r := d.open("id", "", 0); !r.Found || len(r.Response.Value) != 0 {
		t.Errorf("an empty session is read as %+v", r)
	}
	if r := d.do(&command.SessionExists{Header: forKey("id")}); !r.Found {
		t.Error("an empty session does not exist")
	}
	if n := commandtest.Run(d.do, &command.GetStats{}).Response.Sessions; n != 1 {
		t.Errorf("%d sessions are counted, want 1", n)
	}
}

func TestContendedOpenTellsDataHolderAndAFence(t *testing.T) {
	d := newDesk(t)
	a := d.open("id", "a", 5000)
	d.commit("id", &command.SessionCommit{Guard: command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken}, Value: []byte("x")})
	d.now += 100
	r := d.open("id", "b", 5000)
	if r.Status != command.Busy || r.Response.Locked || string(r.Response.Value) != "x" || !r.Found {
		t.Errorf("the contended open: %+v", r)
	}
	if h := r.Response.Holder; h == nil || h.Token != "a" || h.Client.PID != 7 || h.Client.Script != "a.php" || h.Since != d.now-100 || h.FencingToken != a.Response.FencingToken {
		t.Errorf("its holder: %+v", r.Response.Holder)
	}
	if r.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("it may write with fence %d, which is before the holder's %d", r.Response.FencingToken, a.Response.FencingToken)
	}
	// A waiting client asks often, maybe through another host.
	r = commandtest.Run(d.do, &command.SessionOpen{Header: forKey("id"), Claim: command.Claim{Token: []byte("c"), Lease: time.Second}})
	if r.Status != command.Busy || r.Found || len(r.Response.Value) > 0 || r.Response.Holder == nil {
		t.Errorf("the contended open of one who does not want the data: %+v", r)
	}
}

// TestAWriteAfterAnHourIsRefused: the store has forgotten whether another client had the lock.
func TestAWriteAfterAnHourIsRefused(t *testing.T) {
	d := newDesk(t)
	a := d.open("id", "a", 1000)
	d.now += 1000 + remember
	wantRefused(t, "the write", d.write("id", "a", a.Response.FencingToken, "too late").Result, command.Forgotten)
	d.empty()
}

// TestForgettingOneSessionDoesNotHurtAnother: both ids share a shard.
func TestForgettingOneSessionDoesNotHurtAnother(t *testing.T) {
	d := newDesk(t)
	one, other := string(inOneShard()[0]), string(inOneShard()[1])
	a := d.open(one, "a", 1000)
	d.now++
	d.open(other, "b", 1000)
	// The entry is dropped and raises the highest forgotten fence.
	d.do(&command.SessionRelease{Header: forKey(other), Token: []byte("b")})
	if r := d.write(one, "a", a.Response.FencingToken, "mine"); !r.Applied {
		t.Errorf("the holder is refused: %v", r.Reason)
	}
}

func TestWriterAfterARestartThatLostTheState(t *testing.T) {
	old := newDesk(t)
	a := old.open("id", "a", 1000)
	d := newDesk(t)
	d.now += 500
	if r := d.commit("id", &command.SessionCommit{Guard: command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken}, Value: []byte("x")}); !r.Applied {
		t.Fatalf("nobody else came, and the write is refused: %v", r.Reason)
	}
	b := d.open("id", "b", 1000)
	if !b.Response.Locked || b.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("the next grant: %+v after fence %d", b, a.Response.FencingToken)
	}
	wantRefused(t, "the one from before", d.write("id", "a", a.Response.FencingToken, "y").Result, command.Superseded)
}

func TestFenceThatWasNeverIssuedIsRefused(t *testing.T) {
	d := newDesk(t)
	for _, fence := range []uint64{uint64(d.now+1) << stampBits, math.MaxInt64, math.MaxUint64} {
		wantRefused(t, "with a token", d.commit("id", &command.SessionCommit{Guard: command.Guard{Token: []byte("a"), FencingToken: fence}}).Result, command.NotHolder)
		wantRefused(t, "without one", d.commit("id", &command.SessionCommit{Guard: command.Guard{FencingToken: fence}}).Result, command.NotHolder)
	}
	if r := d.open("id", "b", 1000); r.Response.FencingToken >= uint64(d.now+1)<<stampBits {
		t.Error("a made-up fence moved the stamps")
	}
}

func TestHugeTimesDoNotWrapAround(t *testing.T) {
	d := newDesk(t)
	for i, n := range []int64{math.MaxInt64, math.MaxInt64 - d.now, math.MaxInt64 - d.now + 1, 1 << 62} {
		id := fmt.Sprint("id", i)
		a := d.open(id, "a", n)
		d.commit(id, &command.SessionCommit{
			Guard:     command.Guard{Token: []byte("a"), FencingToken: a.Response.FencingToken},
			Value:     []byte("x"),
			TTLMillis: n,
		})
		d.acquire(id, "a", n, false)
		d.set(id, "x", n)
		d.sweep()
		if d.open(id, "b", 1).Status != command.Busy || d.acquire(id, "b", 1, false).Status != command.Busy {
			t.Errorf("a lease of %d ms is over at once", n)
		}
		if session, value, left := d.peek(id), d.get(id), d.ttl(id); session != "x" || value != "x" || left <= 0 {
			t.Errorf("with a ttl of %d ms, the session is %q, and the value %q has %d ms left", n, session, value, left)
		}
	}
	d.sound()
}
