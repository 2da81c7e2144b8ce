package cluster

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// TestAnAnswerForAnotherHostReservesItsMemory: a leader builds a large answer for a client of
// another host only when the client's tenant has the memory. Otherwise it does nothing.
func TestAnAnswerForAnotherHostReservesItsMemory(t *testing.T) {
	w := newWorld(t, 1, 1)
	w.settle()
	h, value := w.hosts[0], bytes.Repeat([]byte("v"), 1<<20)
	h.ask(&command.Set{Header: command.ForKey(simSpace, []byte("k")), Value: value}, func(command.Result, error) {})
	w.pass(100)
	tenants := tenant.NewSet(map[string]tenant.Limits{simSpace.Tenant: {OutputBuffer: 4 << 20}}, nil)
	memory := &tenants.MustGet(simSpace.Tenant).OutputBuffer
	a := NewExecutor(Routing{
		Engine: h.engine, Wake: func(command.Keyspace, bool, string) {},
		Reservation: func(name string) tenant.Reservation { return tenants.MustGet(name).NewReservation(0) },
	})
	ask := func(op command.Op) (r commandtest.Reply[command.ValueResponse], reserved int64, err error) {
		c := commandtest.New(op, commandtest.Args{"Keyspace": simSpace, "Key": []byte("k"), "MaxResponseBytes": 2 << 20})
		answered := make(chan struct{})
		a.Serve(context.Background(), 1<<8, command.AppendRequest([]byte{questionCommand}, c), func(answer []byte, _ error) {
			reserved = memory.Used()
			r.Result, err = readAnswer(answer, c)
			r.Response = *command.ValueOf(c)
			close(answered)
		})
		<-answered
		return r, reserved, err
	}
	if r, reserved, err := ask(command.OpGet); err != nil || !bytes.Equal(r.Response.Value, value) || reserved < 1<<20-tenant.UnreservedBytes {
		t.Errorf("%d bytes, %v, with %d bytes reserved", len(r.Response.Value), err, reserved)
	}
	memory.TryAcquire(3 << 20) // for other answers
	if _, _, err := ask(command.OpGetDelete); !errors.Is(err, command.ErrUnavailable) {
		t.Errorf("without memory: %v", err)
	}
	memory.Release(3 << 20)
	if r, _, err := ask(command.OpGet); err != nil || !r.Found {
		t.Errorf("after a refusal: %+v, %v", r.Found, err)
	}
}

// TestACommitThatIsSentAgainIsNoGuess: the leader stores a commit, and its answer is lost. The next
// try succeeds. If another client has written in between, the outcome stays unknown.
func TestACommitThatIsSentAgainIsNoGuess(t *testing.T) {
	for _, want := range []error{nil, command.ErrOutcomeUnknown} {
		leader, id, lost := store.New(store.Limits{}), []byte("id"), false
		opened := commandtest.Run(leader.Apply, &command.SessionOpen{Header: command.Header{Key: id}, Claim: command.Claim{Token: id, Lease: time.Second}})
		e := newWorld(t, 1, 1).hosts[0].engine
		e.learn(groupOf(command.ShardOfKey(id)), 1<<8, 1)
		a := NewExecutor(Routing{Engine: e, Call: func(_ context.Context, _ uint64, question []byte) ([]byte, error) {
			c, _ := command.DecodeRequest(question[1:])
			r := leader.Apply(c)
			if lost {
				return answerTo(c, r, nil), nil
			}
			if lost = true; want != nil {
				leader.Apply(&command.SessionCommit{Header: command.Header{Key: id}, Value: []byte("other"), TTLMillis: 1000})
			}
			return nil, errSilent
		}})
		r, err := a.Do(t.Context(), &command.SessionCommit{
			Header:     command.Header{Key: id},
			Guard:      command.Guard{Token: id, FencingToken: opened.Response.FencingToken},
			Value:      []byte("own"),
			TTLMillis:  1000,
			Release:    true,
			OnConflict: command.ConflictReject,
		})
		if !errors.Is(err, want) || r.Applied != (want == nil) {
			t.Errorf("stored: %v, error: %v; expected the error %v", r.Applied, err, want)
		}
	}
}

func TestForward_UnknownOperationIsNotExecuted(t *testing.T) {
	e := newWorld(t, 1, 1).hosts[0].engine
	set := &command.Set{Header: command.ForKey(simSpace, []byte("k"))}
	e.learn(groupOf(command.ShardOfKey(set.Key)), 1<<8, 1)
	leader := NewExecutor(Routing{Engine: e})
	calls := 0
	a := NewExecutor(Routing{Engine: e, Call: func(ctx context.Context, _ uint64, request []byte) (response []byte, err error) {
		calls++
		request[1] = 0 // an unassigned operation code
		leader.Serve(ctx, 1, request, func(b []byte, serveErr error) { response, err = b, serveErr })
		return response, err
	}})
	if _, err := a.Do(t.Context(), set); !errors.Is(err, command.ErrIncompatible) || calls != 1 {
		t.Errorf("got %v after %d calls", err, calls)
	}
}
