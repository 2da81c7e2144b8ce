package cluster

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// registerCall is a call on a key that clients use as a lock.
type registerCall struct{ op, key, token string }

// registerReply is its answer.
type registerReply struct {
	done, unknown bool
	value         string
}

// registerModel says how one key behaves that is read, set when it is absent, and deleted by its
// value. A call with an unknown outcome may take effect at any later time, or never.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		s, c, r := state.(string), in.(registerCall), out.(registerReply)
		next := s
		switch {
		case c.op == "get":
			return r.value == s, s
		case c.op == "setnx" && s == "":
			next = c.token
		case c.op == "del_if_eq" && s == c.token:
			next = ""
		}
		return r.unknown || r.done == (next != s), next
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

// registers records the calls of clients on some keys.
type registers struct {
	w       *world
	history []porcupine.Operation
	events  int64 // orders calls and answers
	ends    bool
}

// use lets a client of a host make calls until the end. seen is the last value that it knows of.
func (a *registers) use(h *simHost, client int, seen string) {
	w := a.w
	if a.ends {
		return
	}
	c := registerCall{"get", fmt.Sprint("register", w.random.IntN(3)), seen}
	header := command.ForKey(simSpace, []byte(c.key))
	var cmd command.Command = &command.Get{Header: header}
	switch w.random.IntN(3) {
	case 0:
		c.op, c.token = "setnx", fmt.Sprintf("%d-%d", client, a.events)
		cmd = &command.Set{Header: header, If: command.IfAbsent, Value: []byte(c.token)}
	case 1:
		c.op = "del_if_eq"
		cmd = &command.Delete{Header: header, If: command.IfEqual, Expected: []byte(c.token)}
	}
	a.events++
	called := a.events
	h.persist(cmd, 50, func(r command.Result, err error) {
		a.events++
		reply, returned := registerReply{done: r.Applied, value: commandtest.Value(cmd)}, a.events
		if err != nil {
			reply, returned = registerReply{unknown: true}, math.MaxInt64
		}
		if err == nil || c.op != "get" && errors.Is(err, command.ErrOutcomeUnknown) {
			a.history = append(a.history, porcupine.Operation{
				ClientId: client, Input: c, Call: called, Output: reply, Return: returned,
			})
		}
		if reply.value != "" {
			seen = reply.value
		}
		w.at(50+w.random.Int64N(400), func() { a.use(h, client, seen) })
	})
}

// judge returns an error if no order of the calls explains the answers.
func (a *registers) judge() (wrong []string) {
	for _, calls := range registerModel.Partition(a.history) {
		if verdict := porcupine.CheckOperationsTimeout(registerModel, calls, time.Minute); verdict != porcupine.Ok {
			wrong = append(wrong, fmt.Sprintf("the answers are not linearizable (%s): %v", verdict, calls))
		}
	}
	return wrong
}
