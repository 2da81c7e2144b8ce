package cachecheck

import (
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

type kind string

const (
	kindRead   kind = ""
	kindSwap   kind = "swap" // compare-and-swap from Old to Value
	kindDelete kind = "delete"
)

type outcome string

const (
	outcomeOK       outcome = ""
	outcomeMismatch outcome = "mismatch" // a swap did not find Old
	outcomeFailed   outcome = "failed"   // not executed
	outcomeUnknown  outcome = "unknown"  // may take effect at any later time, or never
)

// operation is what the PHP scripts report. Values are unique, and "" means that the key is absent.
// Times are CLOCK_MONOTONIC.
type operation struct {
	Kind         kind
	Key          string // empty for a flush, which deletes every key
	Old, Value   string
	TTL          time.Duration
	Outcome      outcome
	Hit          bool // read from shared memory
	Call, Return time.Duration
}

const (
	never = time.Duration(math.MaxInt64)

	// rounding allows for the daemon's clock, which counts whole milliseconds.
	rounding = 2 * time.Millisecond
)

// register is the state of a key. Its value expires at some time within the bounds.
type register struct {
	value                        string
	earliestExpiry, latestExpiry time.Duration
}

// observe reports whether op can have found the value, and returns the state that this implies.
func (r register) observe(value string, op operation) (bool, register) {
	if value == "" {
		return r.value == "" || op.Return >= r.earliestExpiry, register{}
	}
	return r.value == value && op.Call <= r.latestExpiry, r
}

func (r register) swap(op operation) (bool, register) {
	if op.Outcome == outcomeMismatch {
		switch {
		case r.value != op.Old && op.Old == "":
			return r.observe(r.value, op)
		case r.value != op.Old:
			return true, r
		default: // only expiry can explain the mismatch
			expired, next := r.observe("", op)
			return expired && op.Old != "", next
		}
	}
	if matches, _ := r.observe(op.Old, op); !matches {
		return op.Outcome == outcomeUnknown, r
	}
	next := register{value: op.Value, earliestExpiry: never, latestExpiry: never}
	if op.TTL > 0 {
		next.earliestExpiry = op.Call + op.TTL - rounding
		if op.Outcome == outcomeOK {
			next.latestExpiry = op.Return + op.TTL + rounding
		}
	}
	return true, next
}

var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) {
		r, op := state.(register), input.(operation)
		switch op.Kind {
		case kindSwap:
			return r.swap(op)
		case kindDelete:
			return true, register{}
		default:
			return r.observe(op.Value, op)
		}
	},
}

// checkKey checks the operations on one key. If they are not linearizable, it also returns the
// time at which the longest linearizable prefix ends.
func checkKey(history []operation, key string, timeout time.Duration) (porcupine.CheckResult, time.Duration) {
	var operations []porcupine.Operation
	for _, op := range history {
		if op.Key != key && op.Key != "" || op.Outcome == outcomeFailed {
			continue
		}
		if op.Outcome == outcomeUnknown {
			if op.Kind == kindRead {
				continue
			}
			op.Return = never
		}
		operations = append(operations, porcupine.Operation{Input: op, Call: int64(op.Call), Return: int64(op.Return)})
	}
	result, info := porcupine.CheckOperationsVerbose(model, operations, timeout)
	var end int64
	for _, partition := range info.PartialLinearizationsOperations() {
		for _, prefix := range partition {
			for _, op := range prefix {
				end = max(end, op.Call)
			}
		}
	}
	return result, time.Duration(end)
}
