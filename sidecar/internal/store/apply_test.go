package store

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func TestHandlers_CoverEveryOperation(t *testing.T) {
	for _, op := range command.Ops() {
		if h := handlers[op]; (h.singleKey != nil) != op.SingleKey() ||
			(h.multiKey != nil) == op.SingleKey() {
			t.Errorf("%v has no handler that matches its routing", op)
		}
	}
}

func TestGet_DoesNotAllocate(t *testing.T) {
	fx := newFixture(t)
	fx.set("key", "value", 0)
	get := &command.Get{Header: command.ForKey(fx.keyspace, []byte("key"))}
	if n := testing.AllocsPerRun(100, func() { fx.store.Apply(get) }); n != 0 {
		t.Errorf("got %v allocations", n)
	}
}

func TestApply_OverwritesEarlierResponse(t *testing.T) {
	get := &command.Get{Header: forKey("missing")}
	for _, c := range []command.Command{get, &command.Batch{Commands: []command.Command{get}}} {
		get.Response.Value = []byte("stale")
		newStore().Apply(c)
		if get.Response.Value != nil {
			t.Errorf("%v retained %q", c.Op(), get.Response.Value)
		}
	}
}

// Any request that can be decoded must survive a round trip and be safe to execute.
func FuzzDecodeCommand(f *testing.F) {
	rnd := rand.New(rand.NewPCG(1, 9))
	for _, op := range command.Ops() {
		batch := commandtest.Args{
			"Commands": []command.Command{randomSingleKeyCommand(rnd, 0), &command.Flush{}},
		}
		f.Add(command.AppendRequest(nil, commandtest.Set(randomCommand(rnd, op, startTime), batch)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := command.DecodeRequest(b)
		if err != nil {
			if !errors.Is(err, command.ErrMalformed) && !errors.Is(err, command.ErrIncompatible) {
				t.Fatal(err)
			}
			return
		}
		encoded := command.AppendRequest(nil, c)
		again, err := command.DecodeRequest(encoded)
		if err != nil || !bytes.Equal(command.AppendRequest(nil, again), encoded) {
			t.Fatalf("%v: %+v became %+v", err, c, again)
		}
		c.Head().Now = startTime
		newStore().Apply(c)
	})
}
