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

// authenticator verifies passwords. Because bcrypt is expensive, it must prevent a brute-force
// attack from exhausting the CPU or starving legitimate clients:
//
//   - Results are cached under an HMAC of the credentials, since PHP reconnects on every request.
//     The HMAC key never leaves the process.
//   - Concurrency is limited to one check per source network and a few overall.
//   - Failure replies are delayed in proportion to the number of pending failures.
//
// Unknown and known usernames take equally long, which prevents user enumeration.
type authenticator struct {
	users     Users
	dummyUser User // checked instead when the user does not exist
	key       [sha256.Size]byte
	stop      <-chan struct{} // closed when the server stops

	compare     func(hash, password []byte) error // replaced in tests
	compareTime time.Duration                     // measured at startup
	slots       chan struct{}                     // semaphore for concurrent checks
	delayed     atomic.Int64                      // failure replies currently being delayed

	mu       sync.Mutex
	attempts map[attemptID]*attempt // guarded by mu
	sources  map[string]*source     // networks with pending checks; guarded by mu
}

// source serializes the password checks of one client network.
type source struct {
	slot   chan struct{}
	checks int // queued or running; guarded by authenticator.mu
}

// attemptID is the HMAC of a username and password.
type attemptID [sha256.Size]byte

// attempt is the pending or cached verification of one set of credentials.
type attempt struct {
	waiting int           // connections awaiting the result; guarded by authenticator.mu
	done    chan struct{} // closed once valid is final
	valid   bool
}

const (
	// failureDelayFactor caps failed checks at 1/failureDelayFactor of one CPU.
	failureDelayFactor = 4
	maxFailureDelay    = 30 * time.Second
	// maxCachedAttempts is the cache size at which failed attempts are evicted.
	maxCachedAttempts = 10_000
)

func newAuthenticator(users Users, stop <-chan struct{}) *authenticator {
	a := &authenticator{users: users, stop: stop}
	if a.disabled() {
		return a
	}
	rand.Read(a.key[:])
	a.slots = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4))
	a.attempts = make(map[attemptID]*attempt)
	a.sources = make(map[string]*source)
	a.compare = bcrypt.CompareHashAndPassword
	maxCost := 0
	for _, u := range users {
		if cost, err := bcrypt.Cost(u.Hash); err == nil && cost > maxCost {
			maxCost = cost
			a.dummyUser.Hash = u.Hash
		}
	}
	start := time.Now()
	_ = a.compare(a.dummyUser.Hash, nil) // only the duration matters
	a.compareTime = time.Since(start)
	return a
}

// disabled reports whether clients may connect without authenticating.
func (a *authenticator) disabled() bool { return len(a.users) == 0 }

// check verifies the credentials and returns the user's tenant. It skips bcrypt if checkAborted
// returns an error and no other connection is waiting for the same result.
func (a *authenticator) check(user string, password []byte, from net.Addr, checkAborted func() errorReply) (tenant string, errReply errorReply) {
	if len(password) > maxPassword {
		return "", errWrongPass
	}
	u, exists := a.users[user]
	if !exists {
		u = a.dummyUser
	}
	id := a.digestCredentials(user, password)
	entry, first := a.joinAttempt(id)
	defer a.leaveAttempt(entry)
	if first {
		release := a.acquireSlot(from)
		if release == nil {
			return "", errStopping
		}
		if errReply := checkAborted(); errReply != "" && a.cancelAttempt(id, entry) {
			release()
			return "", errReply
		}
		start := time.Now()
		entry.valid = a.compare(u.Hash, password) == nil && exists
		close(entry.done)
		release()
		if !entry.valid {
			a.delayFailure(start)
		}
	}
	select {
	case <-entry.done:
	case <-a.stop:
		return "", errStopping
	}
	if !entry.valid {
		return "", errWrongPass
	}
	return u.Tenant, ""
}

// joinAttempt registers the caller as a waiter. If first is true, the caller must run the check.
func (a *authenticator) joinAttempt(id attemptID) (entry *attempt, first bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entry = a.attempts[id]
	first = entry == nil
	if first {
		if len(a.attempts) >= maxCachedAttempts {
			maps.DeleteFunc(a.attempts, func(_ attemptID, entry *attempt) bool { return entry.waiting == 0 && !entry.valid })
		}
		entry = &attempt{done: make(chan struct{})}
		a.attempts[id] = entry
	}
	entry.waiting++
	return entry, first
}

func (a *authenticator) leaveAttempt(entry *attempt) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entry.waiting--
}

// cancelAttempt removes an unverified attempt. It returns false if the attempt has other waiters.
func (a *authenticator) cancelAttempt(id attemptID, entry *attempt) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if entry.waiting > 1 {
		return false
	}
	delete(a.attempts, id)
	return true
}

// acquireSlot blocks until both the per-network and the global limit allow a check. It returns the
// function that releases the slot, or nil if the server is stopping.
func (a *authenticator) acquireSlot(from net.Addr) (release func()) {
	src, releaseSource := a.retainSource(sourceNetwork(from))
	select {
	case src.slot <- struct{}{}:
	case <-a.stop:
		releaseSource()
		return nil
	}
	select {
	case a.slots <- struct{}{}:
	case <-a.stop:
		<-src.slot
		releaseSource()
		return nil
	}
	return func() {
		<-a.slots
		<-src.slot
		releaseSource()
	}
}

// retainSource returns the named source and a function that releases the reference.
func (a *authenticator) retainSource(name string) (src *source, releaseSource func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	src = a.sources[name]
	if src == nil {
		src = &source{slot: make(chan struct{}, 1)}
		a.sources[name] = src
	}
	src.checks++
	return src, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		src.checks--
		if src.checks == 0 {
			delete(a.sources, name)
		}
	}
}

// sourceNetwork returns the IPv4 address or the IPv6 /64 prefix, since one client can control an
// entire /64. All Unix socket clients share the empty string.
func sourceNetwork(from net.Addr) string {
	addrPort, err := netip.ParseAddrPort(from.String())
	if err != nil {
		return ""
	}
	ip := addrPort.Addr().Unmap()
	if ip.Is6() {
		network, _ := ip.Prefix(64)
		ip = network.Addr()
	}
	return ip.String()
}

// delayFailure delays the reply to a failed check that began at start. Scaling the delay with the
// number of pending failures bounds their total CPU usage.
func (a *authenticator) delayFailure(start time.Time) {
	wait := a.compareTime * failureDelayFactor * time.Duration(a.delayed.Add(1))
	defer a.delayed.Add(-1)
	select {
	case <-time.After(time.Until(start.Add(min(wait, maxFailureDelay)))):
	case <-a.stop:
	}
}

func (a *authenticator) digestCredentials(user string, password []byte) (id attemptID) {
	h := hmac.New(sha256.New, a.key[:])
	fmt.Fprintf(h, "%d %s%s", len(user), user, password)
	h.Sum(id[:0])
	return id
}
