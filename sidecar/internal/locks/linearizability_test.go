package locks

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// These tests record concurrent histories and check them for linearizability with Porcupine.

// call is the input of an operation on a lock or a value.
type call struct {
	op, key, token string // acquire, release; set, setnx, get, del_if_eq
	ttl, called    int64  // values only: TTL and invocation time, in milliseconds
}

// reply is the output of an operation.
type reply struct {
	ok           bool
	value        string
	fencingToken uint64
	returned     int64 // completion time in milliseconds
}

type lockState struct {
	holder       string
	fencingToken uint64 // of the last grant
}

var lockModel = porcupine.Model{
	Init: func() any { return lockState{} },
	Step: func(state, in, out any) (bool, any) {
		s, c, r := state.(lockState), in.(call), out.(reply)
		if c.op == "acquire" {
			return s.holder == "" && r.fencingToken > s.fencingToken, lockState{c.token, r.fencingToken}
		}
		if !r.ok {
			return s.holder != c.token, s
		}
		return s.holder == c.token, lockState{fencingToken: s.fencingToken}
	},
}

// valueState is a value, empty if missing, and the bounds of its expiry time.
type valueState struct {
	value            string
	earliest, latest int64
}

// valueModel allows a value to expire at any time within its bounds.
var valueModel = porcupine.Model{
	Init: func() any { return valueState{} },
	Step: func(state, in, out any) (bool, any) {
		s, c, r := state.(valueState), in.(call), out.(reply)
		mayExist := s.value != "" && c.called < s.latest
		mayBeMissing := s.value == "" || r.returned >= s.earliest
		written := valueState{c.token, c.called + c.ttl, r.returned + c.ttl}
		switch {
		case c.op == "set":
			return r.ok, written
		case c.op == "setnx" && r.ok:
			return mayBeMissing, written
		case c.op == "setnx":
			return mayExist, s
		case c.op == "get" && r.value == "":
			return mayBeMissing, valueState{}
		case c.op == "get":
			return mayExist && r.value == s.value, s
		case r.ok: // del_if_eq
			return mayExist && s.value == c.token, valueState{}
		}
		return mayBeMissing || s.value != c.token, s
	},
	Partition: func(history []porcupine.Operation) (parts [][]porcupine.Operation) {
		byKey := map[string][]porcupine.Operation{}
		for _, o := range history {
			byKey[o.Input.(call).key] = append(byKey[o.Input.(call).key], o)
		}
		for _, part := range byKey {
			parts = append(parts, part)
		}
		return parts
	},
}

func newLockerWithClock(clock func() int64) *Locker {
	return New(journal.NewLocal(store.New(store.Limits{}), clock, nil), Config{
		Lease: 30 * time.Second, MaxHold: time.Minute,
		Log: slog.New(slog.DiscardHandler), Metrics: NewMetrics(prometheus.NewRegistry()),
	})
}

func realTime() int64 { return time.Now().UnixMilli() }

// recordHistory runs the operations that work generates on six concurrent clients.
func recordHistory(l *Locker, calls int, work func(c *Client, rnd *rand.Rand, i int) (call, func() reply)) (history []porcupine.Operation) {
	start := time.Now()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id := range 6 {
		wg.Go(func() {
			c := l.NewClient()
			defer c.Close()
			rnd := rand.New(rand.NewPCG(uint64(id), 9))
			for i := range calls {
				in, do := work(c, rnd, i)
				from := time.Since(start)
				out := do()
				to := time.Since(start)
				mu.Lock()
				history = append(history, porcupine.Operation{ClientId: id, Input: in, Call: int64(from), Output: out, Return: int64(to)})
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return history
}

func checkHistory(t *testing.T, model porcupine.Model, history []porcupine.Operation) {
	t.Helper()
	if result := porcupine.CheckOperationsTimeout(model, history, 30*time.Second); result != porcupine.Ok {
		t.Errorf("linearizability check returned %s for %d operations", result, len(history))
	}
}

func TestLocks_Linearizable(t *testing.T) {
	for _, kind := range boundLockKinds {
		var tokens sync.Map // the token that each client holds
		const last = 59
		work := func(c *Client, rnd *rand.Rand, i int) (call, func() reply) {
			token, holds := tokens.LoadAndDelete(c)
			// Never finish with an acquisition: Close would release it outside the history.
			if !holds && i == last {
				token = "unused"
				holds = true
			}
			if holds {
				return call{op: "release", token: token.(string)}, func() reply {
					r, err := c.Do(t.Context(), release(kind(token.(string))))
					return reply{ok: err == nil && r.Applied}
				}
			}
			cmd := kind(fmt.Sprintf("%p-%d", c, i))
			return call{op: "acquire", token: string(cmd.LockClaim().Token)}, func() reply {
				r, err := c.Do(t.Context(), cmd)
				if err == nil && r.Status == command.Busy {
					r, err = c.Enqueue(cmd)(t.Context(), time.Duration(rnd.IntN(3))*time.Millisecond)
				}
				ok := err == nil && r.Status == command.OK
				if ok {
					tokens.Store(c, string(cmd.LockClaim().Token))
				}
				return reply{ok: ok, fencingToken: cmd.LockGrant().FencingToken}
			}
		}
		history := recordHistory(newLockerWithClock(realTime), last+1, work)
		// Drop failed acquisitions. A free lock with waiters also reports Busy, so they reveal
		// nothing about its state.
		filtered := history[:0]
		granted := 0
		for _, o := range history {
			switch released := o.Input.(call).op == "release"; {
			case released:
				filtered = append(filtered, o)
			case o.Output.(reply).ok:
				filtered = append(filtered, o)
				granted++
			}
		}
		if granted < 30 {
			t.Errorf("the history has %d grants, want at least 30", granted)
		}
		checkHistory(t, lockModel, filtered)
	}
}

func executeValueCall(t *testing.T, c *Client, in call) reply {
	header := command.ForKey(testKeyspace, []byte(in.key))
	set := &command.Set{Header: header, Expiry: command.Expiry{TTLMillis: in.ttl}, Value: []byte(in.token)}
	var cmd command.Command = set
	switch in.op {
	case "setnx":
		set.If = command.IfAbsent
	case "get":
		cmd = &command.Get{Header: header}
	case "del_if_eq":
		cmd = &command.Delete{Header: header, If: command.IfEqual, Expected: []byte(in.token)}
	}
	r, err := c.Do(t.Context(), cmd)
	if err != nil {
		t.Error(err)
	}
	return reply{ok: r.Applied, value: commandtest.Value(cmd)}
}

func TestValues_LinearizableAcrossExpiry(t *testing.T) {
	var clock atomic.Int64
	clock.Store(realTime())
	ops := []string{"set", "setnx", "setnx", "get", "get", "del_if_eq"}
	history := recordHistory(newLockerWithClock(clock.Load), 150, func(c *Client, rnd *rand.Rand, _ int) (call, func() reply) {
		if rnd.IntN(4) == 0 {
			clock.Add(1)
		}
		in := call{ops[rnd.IntN(len(ops))], fmt.Sprint("k", rnd.IntN(3)), strconv.Itoa(1 + rnd.IntN(3)), 1 + rnd.Int64N(20), clock.Load()}
		return in, func() reply {
			out := executeValueCall(t, c, in)
			out.returned = clock.Load()
			return out
		}
	})
	checkHistory(t, valueModel, history)
	for i, o := range history {
		if out := o.Output.(reply); out.value != "" {
			out.value = "never written"
			history[i].Output = out
			break
		}
	}
	if porcupine.CheckOperations(valueModel, history) {
		t.Error("the model accepted a value that was never written")
	}
}

func TestSetNX_OneWinnerPerKey(t *testing.T) {
	l := newLockerWithClock(realTime)
	const keys, clients = 1000, 100
	var wins [keys]atomic.Int64
	var wg sync.WaitGroup
	for id := range clients {
		wg.Go(func() {
			c := l.NewClient()
			defer c.Close()
			for i := range keys {
				key := (i + id*37) % keys
				if executeValueCall(t, c, call{op: "setnx", key: fmt.Sprint(key), token: fmt.Sprint(id)}).ok {
					wins[key].Add(1)
				}
			}
		})
	}
	wg.Wait()
	for key := range wins {
		if n := wins[key].Load(); n != 1 {
			t.Errorf("key %d has %d winners", key, n)
		}
	}
}

func TestLockModel_RejectsInvalidHistories(t *testing.T) {
	op := func(in, token string, at int64, fencingToken uint64) porcupine.Operation {
		return porcupine.Operation{Input: call{op: in, token: token}, Call: at, Output: reply{ok: true, fencingToken: fencingToken}, Return: at + 1}
	}
	for name, history := range map[string][]porcupine.Operation{
		"two holders":              {op("acquire", "a", 0, 1), op("acquire", "b", 2, 2), op("release", "a", 4, 0)},
		"decreasing fencing token": {op("acquire", "a", 0, 2), op("release", "a", 2, 0), op("acquire", "b", 4, 1)},
	} {
		if porcupine.CheckOperations(lockModel, history) {
			t.Errorf("%s: the model accepted an invalid history", name)
		}
	}
}
