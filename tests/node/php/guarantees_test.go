package php

import (
	"crypto/rand"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Guarantee 8 (isolation) is tested in tests/node/overload.

func TestGuarantee1_MutualExclusion(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{workers: 12})
	v := s.visitor()
	overlaps := func(setting string) (n int) {
		marker := "marker=" + s.Path("files/marker")
		for _, resp := range v.getConcurrently(100, 20, "detect_overlap.php", marker, setting) {
			if resp.MustBeOK(t).Fields["exclusive"] == false {
				n++
			}
		}
		return n
	}
	require(t, overlaps("") == 0, "two requests held the session concurrently")
	require(t, v.readSession(t) == `{"n":100}`, "session after 100 increments = %s", v.readSession(t))
	require(t, overlaps("ini[coatcheck.session_locking]=0") > 0, "no overlap was detected with locking disabled")
}

func TestGuarantee2_SafeRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "").Dial("s")
	release := func(token string) any {
		return c.MustCall("lock.release", "name", "report", "token", token)
	}
	c.MustCall("lock.acquire", "name", "report", "token", "late", "lease_ms", 1)
	c.MustCall("lock.acquire", "name", "report", "token", "mine", "wait_ms", 60_000)
	require(t, release("another") == false, "another token released the lock")
	require(t, release("late") == false, "an expired token released its successor's lock")
	c.MustFail(client.Refused, "not_holder", "lock.renew", "name", "report", "token", "another",
		"lease_ms", 1)
	require(t, release("mine") == true, "the token did not release its lock")
}

// expireHolderLease returns two paused requests on one session: a, whose lease has expired, and b,
// which now holds the lock.
func expireHolderLease(t *testing.T) (s *site, v *visitor, a, b *holder) {
	t.Helper()
	s = startSite(t, siteConfig{daemon: "lock.max_hold = '0s'\n"})
	v = s.visitor()
	v.get("count.php").MustBeOK(t)
	a = v.hold("count.php", "ini[coatcheck.lock_lease]=0.5")
	return s, v, a, v.hold("count.php")
}

func TestGuarantee3_FencedWrites(t *testing.T) {
	t.Parallel()
	s, v, a, b := expireHolderLease(t)
	a.finish().MustWarn(t, "failed to write", "superseded", "lease", "granted to another")
	require(t, v.readSession(t, "ini[coatcheck.session_locking]=0") == `{"n":1}`, "A's stale write was stored")
	c := v.getAsync("count.php")
	s.awaitStatus("waiters", 1) // A's stale write must not have released B's lock
	require(t, b.finish().MustBeOK(t).Number("n") == 2, "B did not read the last committed value")
	require(t, (<-c).MustBeOK(t).Number("n") == 3, "C did not read what B wrote")
}

// The lock of a killed worker must pass to the next request within 100 ms. The limit applies to the
// median, and one sample may exceed a second, because a loaded machine delays individual requests.
func TestGuarantee4_CrashRelease(t *testing.T) {
	const samples = 15
	s := startSite(t, siteConfig{})
	for _, alreadyWaiting := range []bool{false, true} {
		var latencies []time.Duration
		for range samples {
			latencies = append(latencies, killHolder(t, s, syscall.SIGKILL, alreadyWaiting))
		}
		slices.Sort(latencies)
		t.Logf("already waiting: %t, median %s, maximum %s", alreadyWaiting, median(latencies), latencies[samples-1])
		require(t, median(latencies) < 100*time.Millisecond, "median latency exceeds 100 ms: %v", latencies)
		require(t, latencies[samples-2] < time.Second, "several requests took over 1 s: %v", latencies)
		require(t, latencies[samples-1] < harness.HalfLease, "a request waited for lease expiry: %v", latencies)
	}
	latency := killHolder(t, s, syscall.SIGSEGV, true)
	require(t, latency < harness.HalfLease, "after a segmentation fault the next request took %s", latency)
}

func TestGuarantee5_ExplicitErrors(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "limits.max_frame = '64KiB'\n").Dial("s")
	c.MustCall("lock.acquire", "name", "taken", "token", "first")
	c.MustCall("kv.set", "key", "word", "value", "no number")
	require(t, c.MustCall("kv.get", "key", "missing") == nil, "a cache miss did not return nil")
	c.MustFail(client.Busy, "wait_timeout", "lock.acquire", "name", "taken", "token", "second")
	c.MustFail(client.Refused, "not_integer", "kv.incr_by", "key", "word")
	c.MustFail(client.Refused, "invalid_id", "session.open", "id", "a/b")
	c.MustFail(client.Protocol, "", "kv.get", "kee", "misspelt")
	c.MustFail(client.TooLarge, "", "kv.set", "key", "large", "value", make([]byte, 64<<10))
}

func TestGuarantee6_Durability(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{workers: 8, daemon: "data = 'DIR/data'\n"})
	load := s.startWorkload(10, 2, "count")
	for range 5 {
		load.awaitIncrements(20)
		s.Kill()
		s.Start()
	}
	load.awaitIncrements(20)
	load.stopAndVerify(t)
}

func TestGuarantee7_FloodEvictsNoLabeledSessionOrLock(t *testing.T) {
	t.Parallel()
	harness.ForEachPace(t, 2<<20, checkLabeledSessionAndLockSurvive)
}

func checkLabeledSessionAndLockSurvive(t *testing.T, pace *harness.Pace) {
	c := harness.StartDaemon(t, "memory.limit = '2MiB'\n").Dial("s")
	c.MustCall("session.commit", "id", "visitor", "data", "n|i:1;", "label", "alice", "ttl_ms", longLease.Milliseconds())
	c.MustCall("lock.acquire", "name", "report", "token", "mine", "lease_ms", longLease.Milliseconds())
	value := make([]byte, 4<<10)
	rand.Read(value) // incompressible
	for i := range 2000 {
		pace.Wait(2 * len(value))
		c.MustCall("kv.set", "key", fmt.Sprint(i), "value", value, "evictable", true)
		c.MustCall("session.commit", "id", fmt.Sprint("bot", i), "data", value, "ttl_ms", 60_000)
		c.MustCall("session.open", "id", fmt.Sprint("bot", i))
	}
	evicted, _ := harness.Field(t, c.MustCall("server.status"), "evicted").(int64)
	require(t, evicted > 0, "nothing was evicted")
	c.MustCall("kv.flush")
	require(t, c.MustCall("kv.get", "key", "1999") == nil, "nothing was flushed")
	require(t, c.MustCall("session.exists", "id", "visitor") == true, "the session was evicted")
	require(t, c.MustCall("lock.release", "name", "report", "token", "mine") == true,
		"the lock was evicted")
}

func TestGuarantee7_SecondRequestProtectsSession(t *testing.T) {
	// With one worker, a second request meets the state that the first one left in the process.
	forEachHandler(t, siteConfig{workers: 1, daemon: "memory.limit = '256KiB'\n"}, func(t *testing.T, s scriptedSite) {
		type expectation struct {
			*visitor
			isProtected bool
		}
		cases := make(map[string]expectation)
		for _, mode := range []string{"", mergeMode} {
			for _, steps := range []string{"set:a:1", "set:a:1,reopen", "set:a:1,move,reopen"} {
				bot := s.successor(s.run(s.visitor(), steps, mode).MustBeOK(t))
				cases["one request: "+steps+" "+mode] = expectation{bot, false}
			}
			for _, steps := range []string{"", "move", "copy"} {
				user := s.successor(s.run(s.login(), steps, mode).MustBeOK(t))
				cases["second request: "+steps+" "+mode] = expectation{user, true}
			}
		}
		c := s.Dial("s")
		for i := range 100 {
			c.MustCall("session.commit", "id", fmt.Sprint("bot", i), "data", make([]byte, 4<<10), "ttl_ms", 60_000)
		}
		for name, tc := range cases {
			survived := s.run(tc.visitor, "").MustBeOK(t).Number("read") > 0
			require(t, survived == tc.isProtected, "%s: survived the flood = %v", name, survived)
		}
	})
}
