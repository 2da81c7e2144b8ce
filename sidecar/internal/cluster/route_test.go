package cluster

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// TestAnAnswerForAnotherHostReservesItsMemory: a leader builds a large answer for a client of
// another host only when the client's tenant has the memory. Otherwise it does nothing.
func TestAnAnswerForAnotherHostReservesItsMemory(t *testing.T) {
	w := newWorld(t, 1, 1)
	w.settle()
	h, value := w.hosts[0], bytes.Repeat([]byte("v"), 1<<20)
	h.ask(&store.Command{Op: store.OpSet, Space: simSpace, Key: []byte("k"), Value: value}, func(store.Result, error) {})
	w.pass(100)
	tenants := tenant.NewSet(map[string]tenant.Limits{simSpace.Tenant: {Unread: 4 << 20}}, nil)
	memory := &tenants.Of(simSpace.Tenant).Unread
	a := NewExecutor(Routing{
		Engine: h.engine, Wake: func(store.Space, bool, string) {},
		Reservation: func(name string) tenant.Reservation { return tenants.Of(name).Reservation(0) },
	})
	ask := func(op store.Op) (r store.Result, reserved int64, err error) {
		c := store.Command{Op: op, Space: simSpace, Key: []byte("k"), MaxResult: 2 << 20}
		answered := make(chan struct{})
		a.Serve(context.Background(), 1<<8, store.AppendCommand([]byte{questionCommand}, &c), func(answer []byte, _ error) {
			reserved = memory.Used()
			r, err = readAnswer(answer)
			close(answered)
		})
		<-answered
		return r, reserved, err
	}
	if r, reserved, err := ask(store.OpGet); err != nil || !bytes.Equal(r.Value, value) || reserved < 1<<20-tenant.Free {
		t.Errorf("%d bytes, %v, with %d bytes reserved", len(r.Value), err, reserved)
	}
	memory.Take(3 << 20) // for other answers
	if _, _, err := ask(store.OpGetDel); !errors.Is(err, journal.ErrNotDecided) {
		t.Errorf("without memory: %v", err)
	}
	memory.Give(3 << 20)
	if r, _, err := ask(store.OpGet); err != nil || !r.Found {
		t.Errorf("after a refusal: %+v, %v", r.Found, err)
	}
}

// TestACommitThatIsSentAgainIsNoGuess: the leader stores a commit, and its answer is lost. The next
// try succeeds. If another client has written in between, the outcome stays unknown.
func TestACommitThatIsSentAgainIsNoGuess(t *testing.T) {
	for _, want := range []error{nil, journal.ErrUnreachable} {
		leader, id, lost := store.New(store.Limits{}), []byte("id"), false
		opened := leader.Apply(&store.Command{Op: store.OpSessionOpen, Key: id, Token: id, Lease: 1000})
		e := newWorld(t, 1, 1).hosts[0].engine
		e.learn(groupOf(store.ShardOfKey(id)), 1<<8, 1)
		a := NewExecutor(Routing{Engine: e, Call: func(_ context.Context, _ uint64, question []byte) ([]byte, error) {
			c, _ := store.DecodeCommand(question[1:])
			r := leader.Apply(c)
			if lost {
				return answerTo(&r, nil), nil
			}
			if lost = true; want != nil {
				leader.Apply(&store.Command{Op: store.OpSessionCommit, Key: id, Value: []byte("other"), TTL: 1000})
			}
			return nil, errSilent
		}})
		r, err := a.Do(t.Context(), &store.Command{
			Op: store.OpSessionCommit, Key: id, Token: id, Fence: opened.Fence, Write: store.SessionWrite{OnConflict: store.ConflictReject},
			Value: []byte("own"), TTL: 1000, Release: true,
		})
		if !errors.Is(err, want) || r.Done != (want == nil) {
			t.Errorf("stored: %v, error: %v; expected the error %v", r.Done, err, want)
		}
	}
}
