package redis

import (
	"math"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// unit describes how to interpret an expiry argument.
type unit struct {
	seconds  bool // in seconds, otherwise in milliseconds
	absolute bool // Unix time rather than a TTL
}

// unitOf derives the unit from a Redis command or option name: a P prefix means milliseconds (PX,
// PEXPIRE) and an AT suffix means Unix time.
func unitOf(word []byte) unit {
	return unit{seconds: toLower(word[0]) != 'p', absolute: isKeyword(word[len(word)-2:], "at")}
}

// milliseconds converts n to milliseconds. It returns false if the result does not fit in 64 bits.
func (u unit) milliseconds(n int64) (int64, bool) {
	if u.seconds {
		if n > math.MaxInt64/1000 || n < math.MinInt64/1000 {
			return 0, false
		}
		n *= 1000
	}
	return n, u.absolute || n <= math.MaxInt64-time.Now().UnixMilli()
}

// expiredTimestamp is a Unix time in milliseconds that is in the past on every node.
const expiredTimestamp = 1

// parseExpiry parses number into expiry. A non-positive number expires the key immediately if
// allowNonPositive is set, and is an error otherwise. name is the command to cite in errors.
func parseExpiry(expiry *command.Expiry, u unit, number []byte, name string, allowNonPositive bool) errorReply {
	n, ok := store.ParseInt(number)
	if !ok {
		return errNotInteger
	}
	n, ok = u.milliseconds(n)
	switch {
	case !ok || n <= 0 && !allowNonPositive:
		return invalidExpiry(name)
	case n <= 0:
		expiry.At = expiredTimestamp
	case u.absolute:
		expiry.At = n
		expiry.WallTime = time.Now().UnixMilli()
	default:
		expiry.TTLMillis = n
	}
	return ""
}

// planExpire plans EXPIRE key time [NX | XX | GT | LT] and its variants.
func planExpire(c *conn, req *call) errorReply {
	condition, errReply := parseExpiryCondition(req.args[3:])
	if errReply != "" {
		return errReply
	}
	cmd := add[*command.Expire](c, req.args[1])
	cmd.When = condition
	return parseExpiry(&cmd.Expiry, unitOf(req.args[0]), req.args[2], req.cmd.name, true)
}

func parseExpiryCondition(options [][]byte) (command.ExpiryCondition, errorReply) {
	const nx, xx, gt, lt = 1, 2, 4, 8
	mask := 0
	for _, o := range options {
		at := slices.IndexFunc([]string{"nx", "xx", "gt", "lt"}, func(word string) bool { return isKeyword(o, word) })
		if at < 0 {
			return 0, errorReply("ERR Unsupported option " + printable(o))
		}
		mask |= 1 << at
	}
	switch mask {
	case 0:
		return command.AnyExpiry, ""
	case nx:
		return command.IfNoExpiry, ""
	case xx:
		return command.IfExpiry, ""
	case gt, gt | xx: // a key without an expiry never matches GT, so XX changes nothing
		return command.IfLater, ""
	case lt:
		return command.IfSooner, ""
	case lt | xx:
		return command.IfSoonerExpiry, ""
	}
	if mask&nx != 0 {
		return 0, errNX
	}
	return 0, errGTLT
}

// replyTTL returns the encoder for TTL or PTTL, which rounds to the nearest unit.
func replyTTL(unit time.Duration) func(*conn, *call) {
	ms := unit.Milliseconds()
	return func(c *conn, req *call) {
		switch r := response[command.TTLResponse](req); {
		case !req.results[0].Found:
			c.w.int(-2)
		case r.TTLMillis < 0:
			c.w.int(-1)
		default:
			c.w.int((r.TTLMillis + ms/2) / ms)
		}
	}
}

// replyExpireTime returns the encoder for EXPIRETIME or PEXPIRETIME, which rounds to the nearest unit.
func replyExpireTime(unit time.Duration) func(*conn, *call) {
	ms := unit.Milliseconds()
	replyWithoutExpiry := replyTTL(unit)
	return func(c *conn, req *call) {
		r := response[command.TTLResponse](req)
		if !req.results[0].Found || r.TTLMillis < 0 {
			replyWithoutExpiry(c, req)
			return
		}
		// The store's own time is exact, unless its clock is not the wall clock.
		storeNow := r.ExpiresAt - r.TTLMillis
		now := storeNow - clock.Skew(storeNow, time.Now().UnixMilli())
		at := now + min(r.TTLMillis, math.MaxInt64-now)
		c.w.int(at/ms + (at%ms+ms/2)/ms)
	}
}
