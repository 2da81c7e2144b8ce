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

// local is the address of clients on the same host.
var local = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 4711}

// present is the unneeded function of a client that is still connected.
func present() failure { return "" }

func TestLogin(t *testing.T) {
	l := newLogin(Users{"shop": {"tenant1", []byte(hashOf(t, "secret"))}}, nil)
	for range 2 { // the second check uses the remembered result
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
			tenant, f := l.check(c.user, []byte(c.password), local, present)
			if tenant != c.tenant || (f == "") != c.ok || !c.ok && f != errWrongPass {
				t.Errorf("%s %q: %q, %q", c.user, c.password, tenant, f)
			}
		}
	}
}

// slowLogin returns a login for the users shop and blog. Their passwords are their names. Checking
// a password takes 0.1 s, one at a time. checks counts the checks.
func slowLogin(stop chan struct{}) (l *login, checks *atomic.Int64) {
	l, checks = newLogin(Users{"shop": {"shop", []byte("shop")}, "blog": {"blog", []byte("blog")}}, stop), &atomic.Int64{}
	l.slow = 100 * time.Millisecond
	l.turns = make(chan struct{}, 1)
	l.compare = func(hash, password []byte) error {
		checks.Add(1)
		time.Sleep(l.slow)
		if !slices.Equal(hash, password) {
			return errors.New("another one")
		}
		return nil
	}
	return l, checks
}

// TestTriedPasswordsDoNotKeepTheRightOneOut: Wrong passwords neither block a correct one nor use
// more than a part of one CPU.
func TestTriedPasswordsDoNotKeepTheRightOneOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop := make(chan struct{})
		l, checks := slowLogin(stop)
		var guessers sync.WaitGroup
		for i := range 60 {
			guessers.Go(func() {
				for n, f := 0, failure(""); f != errStopping; n++ {
					_, f = l.check("shop", fmt.Appendf(nil, "%d %d", i, n), local, present)
				}
			})
		}
		synctest.Wait()
		takes := func(user string, from net.Addr, limit time.Duration) {
			t.Helper()
			began := time.Now()
			if _, f := l.check(user, []byte(user), from, present); f != "" {
				t.Errorf("%s was told %q", user, f)
			}
			if took := time.Since(began); took > limit {
				t.Errorf("%s waited for %v", user, took)
			}
		}
		takes("blog", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}, 2*l.slow) // all began together
		time.Sleep(time.Minute)
		takes("shop", local, 5*l.slow)
		takes("shop", local, 0) // already checked
		before := checks.Load()
		time.Sleep(time.Minute)
		if busy := time.Duration(checks.Load()-before) * l.slow; busy > time.Minute/wrongShare+time.Second {
			t.Errorf("wrong passwords took %v of a minute", busy)
		}
		close(stop)
		guessers.Wait()
		if n := len(l.origins); n > 0 {
			t.Errorf("%d networks are remembered", n)
		}
	})
}

// TestNetworksDoNotWaitForEachOther: a password is checked in each of many networks at a time.
func TestNetworksDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const networks = 1000
		l, _ := slowLogin(nil)
		l.turns = make(chan struct{}, networks)
		for i := range networks {
			l.enter(&net.TCPAddr{IP: net.IPv4(10, 0, byte(i>>8), byte(i))})
		}
	})
}

// TestAPasswordIsCheckedOnceForAll: This also works if the first client has gone.
func TestAPasswordIsCheckedOnceForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, checks := slowLogin(nil)
		gone := func() failure { return errGone }
		answers := make(map[failure]*atomic.Int64)
		for _, f := range []failure{"", errWrongPass, errGone} {
			answers[f] = &atomic.Int64{}
		}
		ask := func(user, password string, unneeded func() failure) {
			go func() {
				_, f := l.check(user, []byte(password), local, unneeded)
				answers[f].Add(1)
			}()
			synctest.Wait()
		}
		ask("blog", "blog", present) // the others wait for this one
		ask("shop", "shop", gone)
		for range 20 {
			ask("shop", "shop", present)
		}
		ask("nobody", "shop", present)
		ask("shop", "left alone", gone)
		time.Sleep(time.Minute)
		for f, want := range map[failure]int64{"": 22, errWrongPass: 1, errGone: 1} {
			if n := answers[f].Load(); n != want {
				t.Errorf("%q was told %d times, want %d", f, n, want)
			}
		}
		if n := checks.Load(); n != 3 {
			t.Errorf("there were %d checks", n)
		}
	})
}

// TestTheTimeOfAnAnswerDoesNotTellUsers: A wrong password takes as long for an unknown user as for
// a known one.
func TestTheTimeOfAnAnswerDoesNotTellUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := slowLogin(nil)
		for _, password := range []string{"a", "b", "a"} {
			var took [2]time.Duration
			for i, user := range []string{"shop", "nobody"} {
				began := time.Now()
				l.check(user, []byte(password), local, present)
				took[i] = time.Since(began)
			}
			if took[0] != took[1] {
				t.Errorf("%s: a user takes %v, another name %v", password, took[0], took[1])
			}
		}
	})
}

// TestPasswordsDoNotKeepTheServerFromClosing: Neither a waiting check nor a delayed answer keeps
// the server from closing.
func TestPasswordsDoNotKeepTheServerFromClosing(t *testing.T) {
	s, path := serve(t, withUsers(t))
	s.login.mu.Lock()
	s.login.slow = time.Hour
	s.login.mu.Unlock()
	held := dial(t, path)
	held.send("AUTH", "shop", "wrong")
	within(t, 10*time.Second, "no answer is held back", func() bool { return s.login.held.Load() == 1 })
	for range cap(s.login.turns) {
		s.login.turns <- struct{}{} // checks that never end
	}
	waiting := dial(t, path)
	waiting.send("AUTH", "shop", "shop")
	within(t, 10*time.Second, "it does not wait", func() bool {
		s.login.mu.Lock()
		defer s.login.mu.Unlock()
		return len(s.login.guesses) == 2
	})
	closes(t, s)
	if said := waiting.ends(); said != "-"+string(errStopping)+"\r\n" {
		t.Errorf("told %q", said)
	}
}
