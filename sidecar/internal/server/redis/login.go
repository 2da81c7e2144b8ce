package redis

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// login checks passwords. bcrypt is slow by design. Clients that try out passwords must not use up
// the CPUs or delay correct passwords for long. Therefore:
//
//   - The same password is checked once for all connections. Later it is recognised by a keyed
//     digest, because PHP connects again for each request. Only this process knows the key.
//   - At most one password per client address is checked at a time, and only a few in total.
//   - The answer to a wrong password is delayed. The more answers are delayed, the longer the
//     delay.
//
// An unknown user name takes as long as a known one, so that the time does not reveal which users
// exist.
type login struct {
	users   Users
	unknown User // checked instead when the user does not exist
	key     [sha256.Size]byte
	stop    <-chan struct{} // closed when the server stops

	compare func(hash, password []byte) error // bcrypt's, except in tests
	slow    time.Duration                     // how long compare takes
	turns   chan struct{}                     // limits how many checks run at the same time
	held    atomic.Int64                      // number of delayed answers

	mu      sync.Mutex
	guesses map[guessID]*guess // guarded by mu
	origins map[string]*origin // by network, while a check waits or runs; guarded by mu
}

// origin is a network from which at most one password is checked at a time.
type origin struct {
	turn   chan struct{}
	checks int // that wait or run; guarded by login.mu
}

// guessID is a digest of a user name and a password.
type guessID [sha256.Size]byte

// guess is a password that a client has sent.
type guess struct {
	waiting int           // connections that wait for the check; guarded by login.mu
	done    chan struct{} // closed when right is set
	right   bool
}

const (
	// wrongShare limits the CPU time for wrong passwords to 1/wrongShare of one CPU.
	wrongShare = 4
	// longestHold is the longest delay of an answer.
	longestHold = 30 * time.Second
	// maxGuesses is how many passwords are remembered. At the limit, wrong ones are forgotten.
	maxGuesses = 10_000
)

func newLogin(users Users, stop <-chan struct{}) *login {
	l := &login{users: users, stop: stop}
	if l.open() {
		return l
	}
	rand.Read(l.key[:])
	l.turns = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4))
	l.guesses, l.origins = make(map[guessID]*guess), make(map[string]*origin)
	l.compare = bcrypt.CompareHashAndPassword
	highest := 0
	for _, u := range users {
		if cost, err := bcrypt.Cost(u.Hash); err == nil && cost > highest {
			highest, l.unknown.Hash = cost, u.Hash
		}
	}
	began := time.Now()
	_ = l.compare(l.unknown.Hash, nil)
	l.slow = time.Since(began)
	return l
}

// open reports whether clients need not authenticate.
func (l *login) open() bool { return len(l.users) == 0 }

// check returns the user's tenant if the password is right, or a failure. Before the check starts,
// it calls unneeded. If unneeded returns a failure, the password is not checked.
func (l *login) check(user string, password []byte, from net.Addr, unneeded func() failure) (tenant string, f failure) {
	if len(password) > maxPassword {
		return "", errWrongPass
	}
	u, exists := l.users[user]
	if !exists {
		u = l.unknown
	}
	id := l.id(user, password)
	g, first := l.join(id)
	defer l.leave(g)
	if first {
		leave := l.enter(from)
		if leave == nil {
			return "", errStopping
		}
		if f := unneeded(); f != "" && l.drop(id, g) {
			leave()
			return "", f
		}
		began := time.Now()
		g.right = l.compare(u.Hash, password) == nil && exists
		close(g.done)
		leave()
		if !g.right {
			l.holdBack(began)
		}
	}
	select {
	case <-g.done:
	case <-l.stop:
		return "", errStopping
	}
	if !g.right {
		return "", errWrongPass
	}
	return u.Tenant, ""
}

// join returns the guess with this ID. If first is true, the caller must check the password.
func (l *login) join(id guessID) (g *guess, first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g = l.guesses[id]
	if first = g == nil; first {
		if len(l.guesses) >= maxGuesses {
			maps.DeleteFunc(l.guesses, func(_ guessID, g *guess) bool { return g.waiting == 0 && !g.right })
		}
		g = &guess{done: make(chan struct{})}
		l.guesses[id] = g
	}
	g.waiting++
	return g, first
}

func (l *login) leave(g *guess) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g.waiting--
}

// drop removes a guess that was not checked. It returns false if other connections wait for it.
func (l *login) drop(id guessID, g *guess) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g.waiting > 1 {
		return false
	}
	delete(l.guesses, id)
	return true
}

// enter waits until a password from this address may be checked. The caller calls leave after the
// check. enter returns nil when the server stops.
func (l *login) enter(from net.Addr) (leave func()) {
	o, forget := l.origin(network(from))
	select {
	case o.turn <- struct{}{}:
	case <-l.stop:
		forget()
		return nil
	}
	select {
	case l.turns <- struct{}{}:
	case <-l.stop:
		<-o.turn
		forget()
		return nil
	}
	return func() {
		<-l.turns
		<-o.turn
		forget()
	}
}

// origin returns the origin with this name. The caller calls forget when it needs it no more.
func (l *login) origin(name string) (o *origin, forget func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	o = l.origins[name]
	if o == nil {
		o = &origin{turn: make(chan struct{}, 1)}
		l.origins[name] = o
	}
	o.checks++
	return o, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if o.checks--; o.checks == 0 {
			delete(l.origins, name)
		}
	}
}

// network returns the address without the port. For IPv6 it returns the /64 network, because one
// client can own all addresses in it. All clients of a Unix socket share the empty address.
func network(from net.Addr) string {
	at, err := netip.ParseAddrPort(from.String())
	if err != nil {
		return ""
	}
	ip := at.Addr().Unmap()
	if ip.Is6() {
		network, _ := ip.Prefix(64)
		ip = network.Addr()
	}
	return ip.String()
}

// holdBack delays the answer to a wrong password whose check began at that time. The delay grows
// with the number of delayed answers, so that wrong passwords never use more than their share of
// the CPU (wrongShare).
func (l *login) holdBack(began time.Time) {
	wait := l.slow * wrongShare * time.Duration(l.held.Add(1))
	defer l.held.Add(-1)
	select {
	case <-time.After(time.Until(began.Add(min(wait, longestHold)))):
	case <-l.stop:
	}
}

func (l *login) id(user string, password []byte) (id guessID) {
	h := hmac.New(sha256.New, l.key[:])
	fmt.Fprintf(h, "%d %s%s", len(user), user, password)
	h.Sum(id[:0])
	return id
}
