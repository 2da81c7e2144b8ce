package cluster

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A leader charges a large response to the tenant's output buffer limit. If the limit is reached,
// it does not execute the command.
func TestServe_ReservesResponseMemory(t *testing.T) {
	value := bytes.Repeat([]byte("v"), 1<<20)
	tenants := tenant.NewSet(map[string]tenant.Limits{
		testKeyspace.Tenant: {OutputBuffer: 4 << 20},
	})
	memory := &tenants.MustGet(testKeyspace.Tenant).OutputBuffer
	ex := newLeader(t)
	ex.host.Reservation = func(name string) tenant.Reservation { return tenants.MustGet(name).NewReservation(0) }
	_, err := ex.Do(t.Context(), &command.Set{Header: command.ForKey(testKeyspace, []byte("k")), Value: value})
	check.Must(t, err)
	serve := func(op command.Op) (r commandtest.Reply[command.ValueResponse], reserved int64, err error) {
		c := commandtest.New(op, commandtest.Args{
			"Keyspace": testKeyspace, "Key": []byte("k"), "MaxResponseBytes": 2 << 20,
		})
		done := make(chan struct{})
		startServing(context.Background(), ex, command.AppendRequest([]byte{requestCommand}, c),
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

// Another client locks the session between a commit and its retry.
func TestForward_RetriedCommitReportsOutcome(t *testing.T) {
	cl := newUnstableCluster(t)
	header := command.ForKey(testKeyspace, []byte("id"))
	open := func(token string) command.Guard {
		c := &command.SessionOpen{Header: header, Claim: command.Claim{Token: []byte(token), Lease: time.Second}}
		_, err := cl.leader.Do(t.Context(), c)
		check.Must(t, err)
		return command.Guard{Token: c.Token, FencingToken: c.Response.FencingToken}
	}
	commit := &command.SessionCommit{Header: header, Guard: open("own"), Value: []byte("data"), TTLMillis: 1000, Release: true}
	cl.loseNextResponse(func() { open("successor") })
	if r, err := cl.agent.Do(t.Context(), commit); err != nil || !r.Applied || !commit.Response.Released {
		t.Errorf("applied = %v, released = %v, error = %v", r.Applied, commit.Response.Released, err)
	}
}

// The caller reserves memory for a large session once it has learned its size.
func TestForward_RetriedOpenReportsSize(t *testing.T) {
	cl := newUnstableCluster(t)
	header := command.Header{Keyspace: testKeyspace, Key: []byte("id"), MaxResponseBytes: tenant.UnreservedBytes}
	data := make([]byte, tenant.UnreservedBytes+1)
	_, err := cl.leader.Do(t.Context(), &command.SessionCommit{Header: header, Value: data, TTLMillis: 1000})
	check.Must(t, err)
	cl.loseNextResponse(func() {})
	r, err := cl.agent.Do(t.Context(), &command.SessionOpen{Header: header, Claim: command.Claim{Token: []byte("own")}})
	if err != nil || r.RequiredBytes != int64(len(data)) {
		t.Errorf("required bytes = %d, error = %v", r.RequiredBytes, err)
	}
}

// A canceled request releases its lock only if the token did not hold it before.
func TestForward_RetriedAcquisitionReportsWhetherLockWasHeld(t *testing.T) {
	cl := newUnstableCluster(t)
	c := &command.LockAcquire{Header: command.ForKey(testKeyspace, []byte("name")), Claim: command.Claim{Token: []byte("own")}}
	for _, wasHeld := range []bool{false, true} {
		cl.loseNextResponse(func() {})
		if r, err := cl.agent.Do(t.Context(), c); err != nil || !r.Applied || c.Response.Reacquired != wasHeld {
			t.Errorf("applied = %v, reacquired = %v, error = %v; want reacquired = %v", r.Applied, c.Response.Reacquired, err, wasHeld)
		}
	}
}

// While a write is in the network, a tenant abandons a renewal, and its next request overtakes the
// write. A short lease repeats that so often that every retry of a large write would be rejected too.
func TestForward_AbandonedAttemptFencesOnlyItsTenant(t *testing.T) {
	for name, tc := range map[string]struct {
		renewingTenant string
		wantAttempts   int
	}{
		"same tenant":  {renewingTenant: testKeyspace.Tenant, wantAttempts: 2},
		"other tenant": {renewingTenant: "other", wantAttempts: 1},
	} {
		t.Run(name, func(t *testing.T) {
			key := []byte("k")
			renewingKeyspace := command.Keyspace{Tenant: tc.renewingTenant}
			leader := newLeader(t)
			var agent *Executor
			abandonAndOvertake := func() {
				canceled, cancel := context.WithCancel(t.Context())
				cancel()
				renewal := &command.LockRenew{Header: command.ForKey(renewingKeyspace, key)}
				if _, err := agent.Do(canceled, renewal); !errors.Is(err, command.ErrOutcomeUnknown) {
					t.Fatalf("renewal: error = %v, want ErrOutcomeUnknown", err)
				}
				_, err := agent.Do(t.Context(), &command.Get{Header: command.ForKey(renewingKeyspace, key)})
				check.Must(t, err)
			}
			attempts := 0
			agent = newAgent(func(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
				c, err := command.DecodeRequest(request[1:])
				check.Must(t, err)
				if c.Op() == command.OpLockRenew {
					return nil, transport.ErrNoResponse
				}
				if c.Op() == command.OpSet {
					attempts++
					if attempts == 1 {
						abandonAndOvertake()
					}
				}
				return serve(ctx, leader, request)
			})
			r, err := agent.Do(t.Context(), &command.Set{Header: command.ForKey(testKeyspace, key), Value: []byte("v")})
			if err != nil || !r.Applied || attempts != tc.wantAttempts {
				t.Errorf("applied = %v after %d attempts, error = %v; want %d attempts", r.Applied, attempts, err, tc.wantAttempts)
			}
		})
	}
}

func TestForward_UnknownOperationIsNotExecuted(t *testing.T) {
	set := &command.Set{Header: command.ForKey(testKeyspace, []byte("k"))}
	leader := newLeader(t)
	calls := 0
	ex := newAgent(func(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
		calls++
		request[1] = 0 // an unassigned operation code
		return serve(ctx, leader, request)
	})
	if _, err := ex.Do(t.Context(), set); !errors.Is(err, command.ErrIncompatible) || calls != 1 {
		t.Errorf("got %v after %d calls", err, calls)
	}
}

// The leader executes an increment, but the response is lost.
func TestForward_RetriesNonIdempotentCommandOnce(t *testing.T) {
	leader := newLeader(t)
	calls := 0
	ex := newAgent(func(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
		calls++
		response, err := serve(ctx, leader, request)
		if calls == 1 {
			return nil, transport.ErrNoResponse
		}
		return response, err
	})
	c := &command.Incr{Header: command.ForKey(testKeyspace, []byte("k")), Delta: 1}
	for want := int64(1); want <= 2; want++ {
		_, err := ex.Do(t.Context(), c)
		check.Must(t, err)
		if c.Response.Number != want {
			t.Errorf("after %d calls: counter = %d, want %d", calls, c.Response.Number, want)
		}
	}
}

func TestDo_FailsImmediatelyWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ex := newAgent(func(context.Context, uint64, []byte) ([]byte, error) { return nil, transport.ErrNotSent })
		for ex.routes.CountUnavailable() == 0 {
			ex.routes.Tick()
		}
		get := &command.Get{Header: command.ForKey(testKeyspace, []byte("k"))}
		start := time.Now()
		for _, c := range []command.Command{get, &command.Batch{Commands: []command.Command{get}}, &command.Flush{}} {
			if _, err := ex.Do(t.Context(), c); !errors.Is(err, command.ErrNoQuorum) {
				t.Errorf("%v: error = %v, want ErrNoQuorum", c.Op(), err)
			}
		}
		if elapsed := time.Since(start); elapsed > 0 {
			t.Errorf("the requests waited for %v", elapsed)
		}
	})
}

// The first attempt of a flush stays in the network until a later write has been acknowledged.
func TestForward_RequestWithUnknownOutcomeIsNotExecutedAfterNextOne(t *testing.T) {
	for name, next := range map[string]func(*Executor) *Executor{
		"same process": func(ex *Executor) *Executor { return ex },
		"after a restart": func(ex *Executor) *Executor {
			for stoppedAt := ex.runtime.Uptime(); ex.runtime.Uptime() == stoppedAt; {
				runtime.Gosched()
			}
			return newAgent(ex.call)
		},
	} {
		t.Run(name, func(t *testing.T) {
			leader := newLeader(t)
			var delayed []byte
			ex := newAgent(func(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
				if delayed == nil {
					delayed = request
					return nil, transport.ErrNoResponse
				}
				return serve(ctx, leader, request)
			})
			flush := &command.Flush{Header: command.Header{Keyspace: testKeyspace}}
			if _, err := ex.Do(t.Context(), flush); !errors.Is(err, command.ErrOutcomeUnknown) {
				t.Fatalf("error = %v, want ErrOutcomeUnknown", err)
			}
			header := command.ForKey(testKeyspace, []byte("k"))
			_, err := next(ex).Do(t.Context(), &command.Set{Header: header})
			check.Must(t, err)
			_, err = serve(t.Context(), leader, delayed)
			check.Must(t, err)
			if r, err := leader.Do(t.Context(), &command.Get{Header: header}); err != nil || !r.Found {
				t.Errorf("after the late flush: found = %v, error = %v", r.Found, err)
			}
		})
	}
}

// bubbleRuntime has the uptime of a synctest bubble.
type bubbleRuntime struct{ systemRuntime }

func (bubbleRuntime) Uptime() int64 { return time.Now().UnixMilli() }

func TestReroute_RetriesRequestThatWaitsForFormerLeader(t *testing.T) {
	const silent, elected = 7 << 32, 8 << 32
	synctest.Test(t, func(t *testing.T) {
		ex := NewExecutor(ExecutorConfig{Self: agentID, Runtime: bubbleRuntime{}})
		ex.call = func(ctx context.Context, to uint64, _ []byte) ([]byte, error) {
			if to == silent {
				<-ctx.Done()
				return nil, transport.ErrNoResponse
			}
			return encodeResponse(&command.Get{}, command.Result{}, nil), nil
		}
		get := &command.Get{Header: command.ForKey(testKeyspace, []byte("k"))}
		ex.setLeader(membership.GroupOfKey(get.Key), silent, 1)
		time.AfterFunc(time.Second/2, ex.Reroute)
		time.AfterFunc(time.Second, func() {
			ex.setLeader(membership.GroupOfKey(get.Key), elected, 2)
			ex.Reroute()
		})
		start := time.Now()
		if _, err := ex.Do(t.Context(), get); err != nil || time.Since(start) != time.Second {
			t.Errorf("error = %v after %v, want a response after 1s", err, time.Since(start))
		}
	})
}
