package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// registerCall is an operation on a key that clients use as a lock.
type registerCall struct{ op, key, token string }

type registerReply struct {
	applied, unknown bool
	value            string
}

// registerModel is the sequential specification of a key under GET, SET, SET NX and DELIFEQ. A call
// with an unknown outcome may take effect at any later time, or never.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		s := state.(string)
		c := in.(registerCall)
		r := out.(registerReply)
		next := s
		switch {
		case c.op == "get":
			return r.value == s, s
		case c.op == "set":
			return true, c.token
		case c.op == "setnx" && s == "":
			next = c.token
		case c.op == "del_if_eq" && s == c.token:
			next = ""
		}
		return r.unknown || r.applied == (next != s), next
	},
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		parts := map[string][]porcupine.Operation{}
		for _, o := range history {
			key := o.Input.(registerCall).key
			parts[key] = append(parts[key], o)
		}
		var list [][]porcupine.Operation
		for _, part := range parts {
			list = append(list, part)
		}
		return list
	},
}

// registerWorkload records a history of register operations for the linearizability checker.
type registerWorkload struct {
	sim     *simulation
	history []porcupine.Operation
	events  int64 // logical clock for calls and returns
	stopped bool
}

// runClient issues random operations until the workload stops. seen is the last value that the
// client read.
func (rw *registerWorkload) runClient(node *simNode, client int, seen string) {
	sim := rw.sim
	if rw.stopped {
		return
	}
	c := registerCall{"get", fmt.Sprint("register", sim.random.IntN(3)), seen}
	header := command.ForKey(simKeyspace, []byte(c.key))
	var cmd command.Command = &command.Get{Header: header}
	switch sim.random.IntN(3) {
	case 0:
		c.op = "setnx"
		c.token = fmt.Sprintf("%d-%d", client, rw.events)
		cmd = &command.Set{Header: header, If: command.IfAbsent, Value: []byte(c.token)}
	case 1:
		c.op = "del_if_eq"
		cmd = &command.Delete{Header: header, If: command.IfEqual, Expected: []byte(c.token)}
	}
	rw.events++
	called := rw.events
	node.sendRequest(cmd, func(r command.Result, err error) {
		rw.events++
		reply := registerReply{applied: r.Applied, value: commandtest.Value(cmd)}
		returned := rw.events
		if err != nil {
			reply = registerReply{unknown: true}
			returned = math.MaxInt64
		}
		if err == nil || c.op != "get" && errors.Is(err, command.ErrOutcomeUnknown) {
			rw.history = append(rw.history, porcupine.Operation{
				ClientId: client, Input: c, Call: called, Output: reply, Return: returned,
			})
		}
		if reply.value != "" {
			seen = reply.value
		}
		sim.schedule(50+sim.random.Int64N(400), func() { rw.runClient(node, client, seen) })
	})
}

// verify returns a violation for each key whose history is not linearizable.
func (rw *registerWorkload) verify() (violations []string) {
	for _, calls := range registerModel.Partition(rw.history) {
		calls = dropRedundantReads(calls)
		if verdict := porcupine.CheckOperationsTimeout(registerModel, calls, time.Minute); verdict != porcupine.Ok {
			violations = append(violations, fmt.Sprintf("history is not linearizable (%s): %.4000s", verdict, fmt.Sprint(calls)))
		}
	}
	return violations
}

// dropRedundantReads returns a part of one key's history that is linearizable exactly if the whole
// is. The checker takes time exponential in the number of concurrent calls, and hundreds of reads
// pile up during a failover.
//
// A token is written only once, so the key holds it for a single period. If that period overlaps
// the read that returned first and the one that was called last, it overlaps every read of the token
// (Gibbons and Korach, "Testing Shared Memories", 1997).
func dropRedundantReads(history []porcupine.Operation) (kept []porcupine.Operation) {
	reads := make(map[string][]porcupine.Operation)
	for _, o := range history {
		if o.Input.(registerCall).op == "get" {
			value := o.Output.(registerReply).value
			reads[value] = append(reads[value], o)
		} else {
			kept = append(kept, o)
		}
	}
	misses := reads[""]
	delete(reads, "")
	for _, token := range slices.Sorted(maps.Keys(reads)) {
		kept = append(kept,
			slices.MinFunc(reads[token], func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) }),
			slices.MaxFunc(reads[token], func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) }))
	}
	return append(kept, dropRedundantMisses(misses, kept)...)
}

// dropRedundantMisses divides time into slots at the calls and returns of the other operations. If
// the key can be absent at some point of a slot, it can be so throughout. A miss therefore adds
// nothing to another one whose slots are among its own.
func dropRedundantMisses(misses, others []porcupine.Operation) (kept []porcupine.Operation) {
	var boundaries []int64
	for _, o := range others {
		boundaries = append(boundaries, o.Call, o.Return)
	}
	slices.Sort(boundaries)
	slotOf := func(event int64) int {
		slot, _ := slices.BinarySearch(boundaries, event)
		return slot
	}
	slices.SortFunc(misses, func(a, b porcupine.Operation) int {
		return cmp.Or(slotOf(a.Return)-slotOf(b.Return), slotOf(b.Call)-slotOf(a.Call))
	})
	for _, miss := range misses {
		if len(kept) == 0 || slotOf(miss.Call) > slotOf(kept[len(kept)-1].Call) {
			kept = append(kept, miss)
		}
	}
	return kept
}

func TestDropRedundantReads_PreservesVerdict(t *testing.T) {
	check.Slow(t)
	random := rand.New(rand.NewPCG(1, 1))
	verdicts := make(map[bool]int)
	dropped := 0
	for range 20_000 {
		calls := []registerCall{{op: "set", token: "a"}, {op: "setnx", token: "b"}, {op: "set"}, {op: "del_if_eq", token: "a"}}
		calls = append(calls, slices.Repeat([]registerCall{{op: "get"}}, 7)...)
		events := random.Perm(2 * len(calls))
		var history []porcupine.Operation
		for i, call := range calls {
			interval := events[2*i : 2*i+2]
			reply := registerReply{value: []string{"", "", "a", "b"}[random.IntN(4)], unknown: random.IntN(2) == 0, applied: true}
			history = append(history, porcupine.Operation{
				Input: call, Output: reply, Call: int64(slices.Min(interval)), Return: int64(slices.Max(interval)),
			})
		}
		reduced := dropRedundantReads(history)
		want := porcupine.CheckOperations(registerModel, history)
		if got := porcupine.CheckOperations(registerModel, reduced); got != want {
			t.Fatalf("linearizable = %t, want %t, after reducing %v to %v", got, want, history, reduced)
		}
		verdicts[want]++
		dropped += len(history) - len(reduced)
	}
	if verdicts[true] < 1000 || verdicts[false] < 1000 || dropped < 10_000 {
		t.Errorf("the histories are too uniform: verdicts %v, %d reads dropped", verdicts, dropped)
	}
}
