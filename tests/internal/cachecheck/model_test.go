package cachecheck

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// The fault tests are only meaningful if the model rejects invalid histories.
func TestModel_DetectsViolations(t *testing.T) {
	const ttl = 2500 * time.Millisecond
	read := func(value string) operation { return operation{Key: "k", Value: value} }
	swap := func(old, value string, o outcome) operation {
		return operation{Kind: kindSwap, Key: "k", Old: old, Value: value, Outcome: o}
	}
	create := swap("", "a", outcomeOK)
	expiring := operation{Kind: kindSwap, Key: "k", Value: "a", TTL: ttl}
	flush := operation{Kind: kindDelete}
	for _, tc := range []struct {
		name    string
		history []operation // one per second
		want    porcupine.CheckResult
	}{
		{"current read", []operation{create, swap("a", "b", outcomeOK), read("b")}, porcupine.Ok},
		{"stale read", []operation{create, swap("a", "b", outcomeOK), read("a")}, porcupine.Illegal},
		{"stale miss", []operation{create, read("")}, porcupine.Illegal},
		{"read after flush", []operation{create, flush, read("a")}, porcupine.Illegal},
		{"expiry", []operation{expiring, read("a"), read("a"), read("")}, porcupine.Ok},
		{"early expiry", []operation{expiring, read("")}, porcupine.Illegal},
		{"late expiry", []operation{expiring, read("a"), read("a"), read("a")}, porcupine.Illegal},
		{"late unknown write", []operation{create, swap("a", "b", outcomeUnknown), read("a"), read("b")}, porcupine.Ok},
		{"reverted unknown write", []operation{create, swap("a", "b", outcomeUnknown), read("b"), read("a")}, porcupine.Illegal},
		{"visible failed write", []operation{create, swap("a", "b", outcomeFailed), read("b")}, porcupine.Illegal},
		{"mismatch", []operation{create, swap("", "b", outcomeMismatch), swap("c", "d", outcomeMismatch)}, porcupine.Ok},
		{"false mismatch", []operation{create, swap("a", "b", outcomeMismatch)}, porcupine.Illegal},
	} {
		for i := range tc.history {
			tc.history[i].Call = time.Duration(i) * time.Second
			tc.history[i].Return = tc.history[i].Call + time.Millisecond
		}
		if got, _ := checkKey(tc.history, "k", 0); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}
