package replica

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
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
	node.sendExactlyOnce(cmd, uint64(client), uint64(called), func(r command.Result, err error) {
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
		if verdict := porcupine.CheckOperationsTimeout(registerModel, calls, time.Minute); verdict != porcupine.Ok {
			violations = append(violations, fmt.Sprintf("history is not linearizable (%s): %.4000s", verdict, fmt.Sprint(calls)))
		}
	}
	return violations
}
