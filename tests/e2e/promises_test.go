package e2e

import (
	"crypto/rand"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

// Promise 8 is tested by tests/overload.

func TestPromise1OneHolder(t *testing.T) {
	t.Parallel()
	h := open(t, plan{workers: 12})
	v := h.visitor()
	overlaps := func(setting string) (n int) {
		witness := "witness=" + h.Path("files/witness")
		for _, a := range v.together(100, 20, "witness.php", witness, setting) {
			if a.MustBeOK(t).Facts["alone"] == false {
				n++
			}
		}
		return n
	}
	check(t, overlaps("") == 0, "two requests were inside one session")
	check(t, v.stored(t) == `{"n":100}`, "the counter is %s", v.stored(t))
	check(t, overlaps("ini[coatcheck.session_locking]=0") > 0, "the witness is blind")
}

func TestPromise2OnlyTheTokenReleases(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "").Dial("s")
	release := func(token string) any {
		return c.Ask("lock.release", "name", "report", "token", token)
	}
	c.Ask("lock.acquire", "name", "report", "token", "late", "lease_ms", 1)
	c.Ask("lock.acquire", "name", "report", "token", "mine", "wait_ms", 60_000)
	check(t, release("another") == false, "another token released the lock")
	check(t, release("late") == false, "the token of an expired lock released the next one")
	c.Fails(client.Refused, "not_holder", "lock.renew", "name", "report", "token", "another",
		"lease_ms", 1)
	check(t, release("mine") == true, "the token did not release its lock")
}

// overrun makes request A hold the session until its lease of 0.5 s has ended and request B has the
// lock.
func overrun(t *testing.T) (h *site, v *visitor, a, b *holder) {
	t.Helper()
	h = open(t, plan{daemon: "lock.max_hold = '0s'\n"})
	v = h.visitor()
	v.get("count.php").MustBeOK(t)
	a = v.hold("count.php", "ini[coatcheck.lock_lease]=0.5")
	return h, v, a, v.hold("count.php")
}

func TestPromise3NoStaleWrite(t *testing.T) {
	t.Parallel()
	h, v, a, b := overrun(t)
	a.end().MustWarn(t, "failed to write", "superseded", "lease", "granted to another")
	check(t, v.stored(t, "ini[coatcheck.session_locking]=0") == `{"n":1}`, "A's data were stored")
	c := v.begin("count.php")
	h.await("waiters", 1) // A's late write did not release B's lock
	check(t, b.end().MustBeOK(t).Number("n") == 2, "B did not count from 1")
	check(t, (<-c).MustBeOK(t).Number("n") == 3, "C did not read what B wrote")
}

// The lock of a killed worker must pass to the next request within 100 ms. To allow for a loaded
// machine, the limit includes the latency of regular releases, interleaved with the kills.
func TestPromise4_CrashReleasesLock(t *testing.T) {
	h := open(t, plan{})
	for _, alreadyWaiting := range []bool{false, true} {
		var afterKill, afterRelease []time.Duration
		for range 15 {
			afterKill = append(afterKill, killHolder(t, h, syscall.SIGKILL, alreadyWaiting))
			afterRelease = append(afterRelease, measureRegularRelease(t, h))
		}
		latency := median(afterKill)
		limit := 100*time.Millisecond + 3*median(afterRelease)
		t.Logf("already waiting: %t, median latency %s, limit %s", alreadyWaiting, latency, limit)
		check(t, latency < limit, "median latency exceeds the limit: %v", afterKill)
		check(t, slices.Max(afterKill) < harness.Soon, "a request waited for lease expiry: %v", afterKill)
	}
	latency := killHolder(t, h, syscall.SIGSEGV, true)
	check(t, latency < harness.Soon, "after a segmentation fault the next request took %s", latency)
}

// measureRegularRelease returns the time from resuming a lock holder until the next request on the
// same session completes.
func measureRegularRelease(t *testing.T, h *site) time.Duration {
	t.Helper()
	v := h.visitor()
	holder := v.hold("count.php")
	start := time.Now()
	holder.end().MustBeOK(t)
	v.get("count.php").MustBeOK(t)
	return time.Since(start)
}

func TestPromise5AFailureIsNeverAGuess(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "limits.max_frame = '64KiB'\n").Dial("s")
	c.Ask("lock.acquire", "name", "taken", "token", "first")
	c.Ask("kv.set", "key", "word", "value", "no number")
	check(t, c.Ask("kv.get", "key", "missing") == nil, "a miss is something else")
	c.Fails(client.Busy, "wait_timeout", "lock.acquire", "name", "taken", "token", "second")
	c.Fails(client.Refused, "not_integer", "kv.incr_by", "key", "word")
	c.Fails(client.Refused, "invalid_id", "session.open", "id", "a/b")
	c.Fails(client.Protocol, "", "kv.get", "kee", "misspelt")
	c.Fails(client.TooLarge, "", "kv.set", "key", "large", "value", make([]byte, 64<<10))
}

func TestPromise6AcknowledgedMeansKept(t *testing.T) {
	t.Parallel()
	h := open(t, plan{workers: 8, daemon: "data = 'DIR/data'\n"})
	load := h.invite(10, 2, "count")
	for range 5 {
		load.awaitCounted(20)
		h.Kill()
		h.Start()
	}
	load.awaitCounted(20)
	load.leave(t)
}

func TestPromise7SessionsAndLocksAreNeverEvicted(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "memory.limit = '2MiB'\n").Dial("s")
	c.Ask("session.commit", "id", "visitor", "data", "n|i:1;", "ttl_ms", 60_000)
	c.Ask("lock.acquire", "name", "report", "token", "mine")
	value := make([]byte, 4<<10)
	rand.Read(value) // random bytes are not compressed
	for i := range 2000 {
		c.Ask("kv.set", "key", fmt.Sprint(i), "value", value)
	}
	evicted, _ := harness.Field(t, c.Ask("server.status"), "evicted").(int64)
	check(t, evicted > 0, "nothing was evicted")
	c.Ask("kv.flush")
	check(t, c.Ask("kv.get", "key", "1999") == nil, "nothing was flushed")
	check(t, c.Ask("session.exists", "id", "visitor") == true, "the session was evicted")
	check(t, c.Ask("lock.release", "name", "report", "token", "mine") == true,
		"the lock was evicted")
}
