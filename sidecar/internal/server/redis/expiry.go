package redis

import (
	"math"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// unit says how to read a number as a time.
type unit struct {
	seconds  bool // in seconds, otherwise in milliseconds
	absolute bool // since 1970, otherwise from now
}

// unitOf returns the unit of a command or option: those in milliseconds begin with p, such as PX
// and PEXPIRE, and those with an absolute time end with AT.
func unitOf(word []byte) unit {
	return unit{seconds: toLower(word[0]) != 'p', absolute: is(word[len(word)-2:], "at")}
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

// past is a time that has passed on every clock. An expiry at this time removes the value.
const past = 1

// expire sets a store command's expiry to the client's number. A number of 0 or less is an error,
// unless the value may expire at once.
func expire(expiry *command.Expiry, u unit, number []byte, name string, atOnce bool) failure {
	n, ok := store.ParseInt(number)
	if !ok {
		return errNotInteger
	}
	n, ok = u.milliseconds(n)
	switch {
	case !ok || n <= 0 && !atOnce:
		return invalidExpiry(name)
	case n <= 0:
		expiry.At = past
	case u.absolute:
		expiry.At = n
	default:
		expiry.TTLMillis = n
	}
	return ""
}

// planExpire plans EXPIRE and similar commands: key, time, conditions.
func planExpire(c *conn, q *call) failure {
	condition, f := expiryCondition(q.args[3:])
	if f != "" {
		return f
	}
	cmd := add(c, &command.Expire{}, q.args[1])
	cmd.When = condition
	return expire(&cmd.Expiry, unitOf(q.args[0]), q.args[2], q.cmd.name, true)
}

func expiryCondition(options [][]byte) (command.ExpiryCondition, failure) {
	const nx, xx, gt, lt = 1, 2, 4, 8
	given := 0
	for _, o := range options {
		at := slices.IndexFunc([]string{"nx", "xx", "gt", "lt"}, func(word string) bool { return is(o, word) })
		if at < 0 {
			return 0, failure("ERR Unsupported option " + printable(o))
		}
		given |= 1 << at
	}
	switch given {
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
	if given&nx != 0 {
		return 0, errNX
	}
	return 0, errGTLT
}

// replyTTL returns the reply of TTL and PTTL: the time to the expiry in this unit, rounded.
func replyTTL(unit time.Duration) func(*conn, *call) {
	ms := unit.Milliseconds()
	return func(c *conn, q *call) {
		switch r := response[command.TTLResponse](q); {
		case !q.rs[0].Found:
			c.w.int(-2)
		case r.TTLMillis < 0:
			c.w.int(-1)
		default:
			c.w.int((r.TTLMillis + ms/2) / ms)
		}
	}
}
