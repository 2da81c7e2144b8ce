package cluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// A leader charges a large response to the tenant's output buffer limit. If the limit is reached,
// it does not execute the command.
func TestServe_ReservesResponseMemory(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	node := sim.nodes[0]
	value := bytes.Repeat([]byte("v"), 1<<20)
	node.sendRequest(&command.Set{
		Header: command.ForKey(simKeyspace, []byte("k")), Value: value,
	}, func(command.Result, error) {})
	sim.advance(100)
	tenants := tenant.NewSet(map[string]tenant.Limits{
		simKeyspace.Tenant: {OutputBuffer: 4 << 20},
	}, nil)
	memory := &tenants.MustGet(simKeyspace.Tenant).OutputBuffer
	ex := NewExecutor(Routing{
		Engine: node.engine, Wake: func(command.Keyspace, bool, string) {},
		Reservation: func(name string) tenant.Reservation { return tenants.MustGet(name).NewReservation(0) },
	})
	serve := func(op command.Op) (r commandtest.Reply[command.ValueResponse], reserved int64, err error) {
		c := commandtest.New(op, commandtest.Args{
			"Keyspace": simKeyspace, "Key": []byte("k"), "MaxResponseBytes": 2 << 20,
		})
		done := make(chan struct{})
		ex.Serve(context.Background(), 1<<8, command.AppendRequest([]byte{requestCommand}, c),
			func(response []byte, _ error) {
				reserved = memory.Used()
				r.Result, err = decodeResponse(response, c)
				r.Response = *command.ValueOf(c)
				r.Response.Flatten()
				close(done)
			})
		<-done
		return r, reserved, err
	}
	if r, reserved, err := serve(command.OpGet); err != nil || !bytes.Equal(r.Response.Value, value) ||
		reserved < 1<<20-tenant.UnreservedBytes {
		t.Errorf("%d bytes, %v, with %d bytes reserved", len(r.Response.Value), err, reserved)
	}
	memory.TryAcquire(3 << 20) // simulates other responses
	if _, _, err := serve(command.OpGetDelete); !errors.Is(err, command.ErrUnavailable) {
		t.Errorf("with a full output buffer: error = %v, want ErrUnavailable", err)
	}
	memory.Release(3 << 20)
	if r, _, err := serve(command.OpGet); err != nil || !r.Found {
		t.Errorf("after the rejected delete: found = %v, error = %v", r.Found, err)
	}
}

// The leader applies a session commit but the response is lost. The retry succeeds, unless another
// client has written in between, in which case the outcome remains unknown.
func TestForward_RetriedCommitReportsOutcome(t *testing.T) {
	for _, want := range []error{nil, command.ErrOutcomeUnknown} {
		leader := store.New(store.Limits{})
		id := []byte("id")
		lost := false
		opened := commandtest.Run(leader.Apply, &command.SessionOpen{
			Header: command.Header{Key: id}, Claim: command.Claim{Token: id, Lease: time.Second},
		})
		e := newSimulation(t, 1, 1).nodes[0].engine
		e.updateRoute(groupOf(command.ShardOfKey(id)), 1<<8, 1)
		ex := NewExecutor(Routing{Engine: e, Call: func(_ context.Context, _ uint64, request []byte) ([]byte, error) {
			c, _ := command.DecodeRequest(request[1:])
			r := leader.Apply(c)
			if lost {
				return encodeResponse(c, r, nil), nil
			}
			lost = true
			if want != nil {
				leader.Apply(&command.SessionCommit{
					Header: command.Header{Key: id}, Value: []byte("other"), TTLMillis: 1000,
				})
			}
			return nil, errQuorumTimeout
		}})
		r, err := ex.Do(t.Context(), &command.SessionCommit{
			Header:     command.Header{Key: id},
			Guard:      command.Guard{Token: id, FencingToken: opened.Response.FencingToken},
			Value:      []byte("own"),
			TTLMillis:  1000,
			Release:    true,
			OnConflict: command.ConflictReject,
		})
		if !errors.Is(err, want) || r.Applied != (want == nil) {
			t.Errorf("applied = %v, error = %v; want error %v", r.Applied, err, want)
		}
	}
}

func TestForward_UnknownOperationIsNotExecuted(t *testing.T) {
	e := newSimulation(t, 1, 1).nodes[0].engine
	set := &command.Set{Header: command.ForKey(simKeyspace, []byte("k"))}
	e.updateRoute(groupOf(command.ShardOfKey(set.Key)), 1<<8, 1)
	leader := NewExecutor(Routing{Engine: e})
	calls := 0
	ex := NewExecutor(Routing{
		Engine: e,
		Call: func(ctx context.Context, _ uint64, request []byte) (response []byte, err error) {
			calls++
			request[1] = 0 // an unassigned operation code
			leader.Serve(ctx, 1, request, func(b []byte, serveErr error) { response, err = b, serveErr })
			return response, err
		},
	})
	if _, err := ex.Do(t.Context(), set); !errors.Is(err, command.ErrIncompatible) || calls != 1 {
		t.Errorf("got %v after %d calls", err, calls)
	}
}

// The leader executes an increment, but the response is lost.
func TestForward_RetriesNonIdempotentCommandOnce(t *testing.T) {
	e := newSimulation(t, 1, 1).nodes[0].engine
	c := incr([]byte("k"))
	e.updateRoute(groupOf(command.ShardOfKey(c.Key)), 1<<8, 1)
	var ids []command.RequestID
	ex := NewExecutor(Routing{Engine: e, Call: func(_ context.Context, _ uint64, request []byte) ([]byte, error) {
		received, err := command.DecodeRequest(request[1:])
		if err != nil {
			return nil, err
		}
		ids = append(ids, received.Head().RequestID)
		if len(ids) == 1 {
			return nil, errQuorumTimeout
		}
		return encodeResponse(received, command.Result{Applied: true}, nil), nil
	}})
	for range 2 {
		if _, err := ex.Do(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	client := ids[0].Client
	want := []command.RequestID{{Client: client, Seq: 1}, {Client: client, Seq: 1, Retry: true}, {Client: client, Seq: 2}}
	if !slices.Equal(ids, want) {
		t.Errorf("request IDs = %v, want %v", ids, want)
	}
}
