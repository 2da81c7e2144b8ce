package store

import (
	"encoding/binary"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// hold is a grant of a lock to one token. The zero hold has no holder.
type hold struct {
	token string
	fence uint64
	since int64
	until int64 // end of the lease, ms; 0: none
	bound bool
	ended bool                // ended by a command before its time; it can't be renewed
	who   *command.ClientInfo // not nil if there is a token
}

// is reports whether the grant belongs to token, even if its lease is over.
func (h *hold) is(token []byte) bool { return h.token != "" && isSecret(h.token, token) }

// isSecret compares a guess with a secret. The time that it takes does not show how much of the
// guess is right.
func isSecret(secret string, guess []byte) bool {
	if len(secret) != len(guess) {
		return false
	}
	differ, s := uint64(0), bytesOf(secret)
	for len(guess) >= 8 {
		differ |= binary.LittleEndian.Uint64(guess) ^ binary.LittleEndian.Uint64(s)
		s, guess = s[8:], guess[8:]
	}
	for i := range guess {
		differ |= uint64(guess[i] ^ s[i])
	}
	return differ == 0
}

// bytesOf returns the bytes of a string without a copy. They must not be changed.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// live reports whether the lock is held at now.
func (h *hold) live(now int64) bool { return h.token != "" && (h.until == 0 || now < h.until) }

// boundBase is the memory that the daemon needs to renew a bound lock, beside a copy of its name.
const boundBase = 310

const whoSize = int64(unsafe.Sizeof(command.ClientInfo{}))

// cost returns the memory of the hold, without the hold struct itself. name is the length of the
// lock's name.
func (h *hold) cost(name int) int64 {
	if h.token == "" {
		return 0
	}
	cost := roundUp(len(h.token)) + whoSize + roundUp(len(h.who.SAPI)) + roundUp(len(h.who.Script))
	if h.bound {
		cost += boundBase + roundUp(name)
	}
	return cost
}

func (h *hold) info() command.Hold {
	return command.Hold{Token: h.token, FencingToken: h.fence, Since: h.since, Until: h.until, Bound: h.bound, Client: *h.who}
}

// listed describes the hold for a listing, which never includes the token.
func (h *hold) listed() command.Hold {
	info := h.info()
	info.Token = ""
	return info
}

// busy responds to a client that must wait for h.
func (h *hold) busy(grant *command.Grant) command.Result {
	grant.Holder = new(h.info())
	return command.Result{Status: command.Busy}
}

// leaseEnd returns when a lease that starts now ends. A lease of 0 never ends.
func leaseEnd(now, lease int64) int64 {
	if lease == 0 {
		return 0
	}
	return later(now, lease)
}

// later returns now + d, or the largest time if that overflows.
func later(now, d int64) int64 {
	if sum := now + d; sum > now {
		return sum
	}
	return 1<<63 - 1
}

// newHold returns the hold for a claim. It has no fencing token yet.
func newHold(c *command.Claim, now int64) hold {
	h := hold{token: string(c.Token), since: now, until: leaseEnd(now, c.Lease.Milliseconds()), bound: c.Bound, who: c.Client}
	if h.who == nil {
		h.who = new(command.ClientInfo)
	}
	return h
}
