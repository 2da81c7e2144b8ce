package redis

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var loopbackAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 4711}

// connected is the checkAborted callback of a client that never disconnects.
func connected() errorReply { return "" }

func TestAuth_ChecksCredentials(t *testing.T) {
	a := newAuthenticator(Users{"shop": {"tenant1", []byte(mustHash(t, "secret"))}}, nil)
	for range 2 { // the second pass hits the cache
		for _, c := range []struct {
			user, password, tenant string
			ok                     bool
		}{
			{"shop", "secret", "tenant1", true},
			{"shop", "Secret", "", false},
			{"shop", "", "", false},
			{"nobody", "secret", "", false},
			{"shop", "secret" + strings.Repeat("x", maxPassword), "", false},
		} {
			tenant, errReply := a.check(c.user, []byte(c.password), loopbackAddr, connected)
			if tenant != c.tenant || (errReply == "") != c.ok || !c.ok && errReply != errWrongPass {
				t.Errorf("%s %q: %q, %q", c.user, c.password, tenant, errReply)
			}
		}
	}
}

// newSlowAuthenticator returns an authenticator whose checks run serially and take 100 ms each, and
// a counter of those checks. The users shop and blog have their names as passwords.
func newSlowAuthenticator(stop chan struct{}) (a *authenticator, checks *atomic.Int64) {
	a, checks = newAuthenticator(Users{"shop": {"shop", []byte("shop")}, "blog": {"blog", []byte("blog")}}, stop), &atomic.Int64{}
	a.compareTime = 100 * time.Millisecond
	a.slots = make(chan struct{}, 1)
	a.compare = func(hash, password []byte) error {
		checks.Add(1)
		time.Sleep(a.compareTime)
		if !slices.Equal(hash, password) {
			return errors.New("password mismatch")
		}
		return nil
	}
	return a, checks
}

func TestAuth_BruteForceDoesNotStarveValidClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop := make(chan struct{})
		a, checks := newSlowAuthenticator(stop)
		var attackers sync.WaitGroup
		for i := range 60 {
			attackers.Go(func() {
				for n, errReply := 0, errorReply(""); errReply != errStopping; n++ {
					_, errReply = a.check("shop", fmt.Appendf(nil, "%d %d", i, n), loopbackAddr, connected)
				}
			})
		}
		synctest.Wait()
		authenticateWithin := func(user string, from net.Addr, limit time.Duration) {
			t.Helper()
			start := time.Now()
			if _, errReply := a.check(user, []byte(user), from, connected); errReply != "" {
				t.Errorf("check(%s) = %q, want success", user, errReply)
			}
			if elapsed := time.Since(start); elapsed > limit {
				t.Errorf("%s waited for %v", user, elapsed)
			}
		}
		authenticateWithin("blog", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}, 2*a.compareTime) // while every attacker is queued
		time.Sleep(time.Minute)
		authenticateWithin("shop", loopbackAddr, 5*a.compareTime)
		authenticateWithin("shop", loopbackAddr, 0) // cached
		before := checks.Load()
		time.Sleep(time.Minute)
		if busy := time.Duration(checks.Load()-before) * a.compareTime; busy > time.Minute/failureDelayFactor+time.Second {
			t.Errorf("failed checks used %v of CPU time in one minute", busy)
		}
		close(stop)
		attackers.Wait()
		if n := len(a.sources); n > 0 {
			t.Errorf("leaked %d sources", n)
		}
	})
}

// If one network blocks another, synctest fails the test with a deadlock.
func TestAuth_ChecksNetworksConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const networks = 1000
		a, _ := newSlowAuthenticator(nil)
		a.slots = make(chan struct{}, networks)
		for i := range networks {
			a.acquireSlot(&net.TCPAddr{IP: net.IPv4(10, 0, byte(i>>8), byte(i))})
		}
		if got := len(a.slots); got != networks {
			t.Errorf("concurrent checks = %d, want %d", got, networks)
		}
	})
}

// A shared check must complete even if the client that initiated it disconnects.
func TestAuth_DeduplicatesChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, checks := newSlowAuthenticator(nil)
		disconnected := func() errorReply { return errDisconnected }
		replies := make(map[errorReply]*atomic.Int64)
		for _, errReply := range []errorReply{"", errWrongPass, errDisconnected} {
			replies[errReply] = &atomic.Int64{}
		}
		startAuth := func(user, password string, checkAborted func() errorReply) {
			go func() {
				_, errReply := a.check(user, []byte(password), loopbackAddr, checkAborted)
				replies[errReply].Add(1)
			}()
			synctest.Wait()
		}
		startAuth("blog", "blog", connected) // the others wait for this one
		startAuth("shop", "shop", disconnected)
		for range 20 {
			startAuth("shop", "shop", connected)
		}
		startAuth("nobody", "shop", connected)
		startAuth("shop", "abandoned", disconnected)
		time.Sleep(time.Minute)
		for errReply, want := range map[errorReply]int64{"": 22, errWrongPass: 1, errDisconnected: 1} {
			if n := replies[errReply].Load(); n != want {
				t.Errorf("got reply %q %d times, want %d", errReply, n, want)
			}
		}
		if n := checks.Load(); n != 3 {
			t.Errorf("checks = %d, want 3", n)
		}
	})
}

func TestAuth_TimingDoesNotRevealUsernames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newSlowAuthenticator(nil)
		for _, password := range []string{"a", "b", "a"} {
			var elapsed [2]time.Duration
			for i, user := range []string{"shop", "nobody"} {
				start := time.Now()
				a.check(user, []byte(password), loopbackAddr, connected)
				elapsed[i] = time.Since(start)
			}
			if elapsed[0] != elapsed[1] {
				t.Errorf("password %s: known user took %v, unknown user took %v", password, elapsed[0], elapsed[1])
			}
		}
	})
}

// Neither a queued check nor a delayed failure reply may block Close.
func TestClose_InterruptsPendingAuth(t *testing.T) {
	s, path := startServer(t, withUsers(t))
	s.auth.mu.Lock()
	s.auth.compareTime = time.Hour
	s.auth.mu.Unlock()
	delayed := dial(t, path)
	delayed.send("AUTH", "shop", "wrong")
	waitFor(t, 10*time.Second, "failure reply was not delayed", func() bool { return s.auth.delayed.Load() == 1 })
	for range cap(s.auth.slots) {
		s.auth.slots <- struct{}{} // occupy every slot
	}
	waiting := dial(t, path)
	waiting.send("AUTH", "shop", "shop")
	waitFor(t, 10*time.Second, "second check was not queued", func() bool {
		s.auth.mu.Lock()
		defer s.auth.mu.Unlock()
		return len(s.auth.attempts) == 2
	})
	mustClose(t, s)
	if got := waiting.readUntilClosed(); got != "-"+string(errStopping)+"\r\n" {
		t.Errorf("reply = %q, want a shutdown error", got)
	}
}
