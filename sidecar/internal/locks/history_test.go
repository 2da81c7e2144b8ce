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

// These tests record the calls of several concurrent clients, with the times of call and return.
// porcupine then looks for an order of single steps that explains every answer.

// call is a call on a lock or on a value that may expire.
type call struct {
	op, key, token string // acquire, release; set, setnx, get, del_if_eq
	ttl, called    int64  // of values: how long they live, and the time of the call
}

// reply is the answer.
type reply struct {
	ok       bool
	value    string
	fence    uint64
	returned int64 // the time when it arrived
}

// lockState is the state of a lock after a step.
type lockState struct {
	holder string
	fence  uint64 // of the last grant
}

var lockModel = porcupine.Model{
	Init: func() any { return lockState{} },
	Step: func(state, in, out any) (bool, any) {
		s, c, r := state.(lockState), in.(call), out.(reply)
		if c.op == "acquire" {
			return s.holder == "" && r.fence > s.fence, lockState{c.token, r.fence}
		}
		if !r.ok {
			return s.holder != c.token, s
		}
		return s.holder == c.token, lockState{fence: s.fence}
	},
}

// mortal is a value ("" means missing), and the earliest and latest time at which it can expire.
type mortal struct {
	value            string
	earliest, latest int64
}

// valueModel accepts that a value is missing after the earliest time, and requires it after the
// latest time.
var valueModel = porcupine.Model{
	Init: func() any { return mortal{} },
	Step: func(state, in, out any) (bool, any) {
		s, c, r := state.(mortal), in.(call), out.(reply)
		alive := s.value != "" && c.called < s.latest
		gone := s.value == "" || r.returned >= s.earliest
		written := mortal{c.token, c.called + c.ttl, r.returned + c.ttl}
		switch {
		case c.op == "set":
			return r.ok, written
		case c.op == "setnx" && r.ok:
			return gone, written
		case c.op == "setnx":
			return alive, s
		case c.op == "get" && r.value == "":
			return gone, mortal{}
		case c.op == "get":
			return alive && r.value == s.value, s
		case r.ok: // del_if_eq
			return alive && s.value == c.token, mortal{}
		}
		return gone || s.value != c.token, s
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

// lockerAt returns a locker with this clock.
func lockerAt(clock func() int64) *Locker {
	return New(journal.NewLocal(store.New(store.Limits{}), clock, nil), Config{
		Lease: 30 * time.Second, MaxHold: time.Minute,
		Log: slog.New(slog.DiscardHandler), Metrics: NewMetrics(prometheus.NewRegistry()),
	})
}

func realTime() int64 { return time.Now().UnixMilli() }

// record runs work for six clients at the same time. It returns the calls of all clients.
func record(l *Locker, calls int, work func(c *Client, rnd *rand.Rand, i int) (call, func() reply)) (history []porcupine.Operation) {
	began := time.Now()
	var mu sync.Mutex
	var all sync.WaitGroup
	for id := range 6 {
		all.Go(func() {
			c := l.NewClient()
			defer c.Close()
			rnd := rand.New(rand.NewPCG(uint64(id), 9))
			for i := range calls {
				in, do := work(c, rnd, i)
				from := time.Since(began)
				out := do()
				to := time.Since(began)
				mu.Lock()
				history = append(history, porcupine.Operation{ClientId: id, Input: in, Call: int64(from), Output: out, Return: int64(to)})
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return history
}

func checkHistory(t *testing.T, model porcupine.Model, history []porcupine.Operation) {
	t.Helper()
	if result := porcupine.CheckOperationsTimeout(model, history, 30*time.Second); result != porcupine.Ok {
		t.Errorf("%s: no order of single steps was found that explains the answers to %d calls", result, len(history))
	}
}

func TestLocksAreLinearizable(t *testing.T) {
	for _, kind := range both {
		var tokens sync.Map // the token that each client holds
		const last = 59
		work := func(c *Client, rnd *rand.Rand, i int) (call, func() reply) {
			token, holds := tokens.LoadAndDelete(c)
			// The last call is not an acquisition. Otherwise the client's end would release the
			// lock without a record.
			if !holds && i == last {
				token, holds = "nobody's", true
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
					r, err = c.Wait(t.Context(), cmd, time.Duration(rnd.IntN(3))*time.Millisecond)
				}
				ok := err == nil && r.Status == command.OK
				if ok {
					tokens.Store(c, string(cmd.LockClaim().Token))
				}
				return reply{ok: ok, fence: cmd.LockGrant().FencingToken}
			}
		}
		history := record(lockerAt(realTime), last+1, work)
		// A client that finds a queue gets Busy, even if the lock is free at that moment. This
		// answer says nothing about the lock, so it is left out.
		kept, granted := history[:0], 0
		for _, o := range history {
			switch released := o.Input.(call).op == "release"; {
			case released:
				kept = append(kept, o)
			case o.Output.(reply).ok:
				kept = append(kept, o)
				granted++
			}
		}
		if granted < 30 {
			t.Errorf("only %d grants in the history: it proves little", granted)
		}
		checkHistory(t, lockModel, kept)
	}
}

// try makes one call on a value.
func try(t *testing.T, c *Client, in call) reply {
	header := command.ForKey(space, []byte(in.key))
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

func TestValuesAreLinearizableAcrossExpiry(t *testing.T) {
	var clock atomic.Int64
	clock.Store(realTime())
	ops := []string{"set", "setnx", "setnx", "get", "get", "del_if_eq"}
	history := record(lockerAt(clock.Load), 150, func(c *Client, rnd *rand.Rand, _ int) (call, func() reply) {
		if rnd.IntN(4) == 0 {
			clock.Add(1)
		}
		in := call{ops[rnd.IntN(len(ops))], fmt.Sprint("k", rnd.IntN(3)), strconv.Itoa(1 + rnd.IntN(3)), 1 + rnd.Int64N(20), clock.Load()}
		return in, func() reply {
			out := try(t, c, in)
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
		t.Error("the model explains a value that was never written")
	}
}

func TestOneWinnerForEachOfAThousandKeys(t *testing.T) {
	l := lockerAt(realTime)
	const keys, clients = 1000, 100
	var wins [keys]atomic.Int64
	var all sync.WaitGroup
	for id := range clients {
		all.Go(func() {
			c := l.NewClient()
			defer c.Close()
			for i := range keys {
				key := (i + id*37) % keys
				if try(t, c, call{op: "setnx", key: fmt.Sprint(key), token: fmt.Sprint(id)}).ok {
					wins[key].Add(1)
				}
			}
		})
	}
	all.Wait()
	for key := range wins {
		if n := wins[key].Load(); n != 1 {
			t.Errorf("key %d has %d winners", key, n)
		}
	}
}

func TestTheLockModelRefusesWrongHistories(t *testing.T) {
	op := func(in, token string, at int64, fence uint64) porcupine.Operation {
		return porcupine.Operation{Input: call{op: in, token: token}, Call: at, Output: reply{ok: true, fence: fence}, Return: at + 1}
	}
	for what, history := range map[string][]porcupine.Operation{
		"two holders":            {op("acquire", "a", 0, 1), op("acquire", "b", 2, 2), op("release", "a", 4, 0)},
		"a fence that goes back": {op("acquire", "a", 0, 2), op("release", "a", 2, 0), op("acquire", "b", 4, 1)},
	} {
		if porcupine.CheckOperations(lockModel, history) {
			t.Errorf("%s: accepted, so the model proves nothing", what)
		}
	}
}
