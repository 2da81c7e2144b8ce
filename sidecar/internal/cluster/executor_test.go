package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	agentID    = 1
	leaderName = "leader"
	firstTerm  = 2 // of a new group
	testTime   = 1_000_000
)

var testKeyspace = command.Keyspace{Tenant: "t"}

// discardDisk is a replica.Disk that persists nothing.
type discardDisk struct{}

func (discardDisk) Append(...[]byte)  {}
func (discardDisk) Flush(func()) bool { return true }

// newLeader returns the Executor of a single-server cluster whose clock stands still.
func newLeader(t testing.TB) *Executor {
	t.Helper()
	elected := make(chan struct{}, membership.Groups)
	engine := replica.New(replica.Config{
		Name: leaderName, Replicas: 1, Store: store.New(store.Limits{}), Disk: discardDisk{},
		Clock: func() int64 { return testTime }, Random: rand.NewChaCha8([32]byte{}),
		ConnectedServers: func() []uint64 { return nil }, OnLeadership: func() { elected <- struct{}{} },
	})
	engine.Start()
	_, err := engine.Bootstrap([]string{leaderName})
	check.Must(t, err)
	for range membership.Groups {
		<-elected
	}
	call := func(context.Context, uint64, []byte) ([]byte, error) { return nil, transport.ErrNotSent }
	ex := NewExecutor(ExecutorConfig{Self: membership.ServerID(leaderName), Engine: engine, Call: call, Runtime: systemRuntime{}, Host: Host{
		Wake:        func(command.Keyspace, bool, string) {},
		Reservation: func(string) tenant.Reservation { return tenant.Reservation{} },
	}})
	ex.routes.UpdateLocal(engine.LocalState())
	return ex
}

// newAgent returns the Executor of an agent that routes all groups to the server of newLeader.
func newAgent(call CallFunc) *Executor {
	ex := NewExecutor(ExecutorConfig{Self: agentID, Call: call, Runtime: systemRuntime{}})
	for group := range membership.Groups {
		ex.setLeader(group, membership.ServerID(leaderName), firstTerm)
	}
	return ex
}

func (ex *Executor) setLeader(group int, server, term uint64) {
	leaders := []routing.Leader{{Group: group, Server: server, Term: term, Time: testTime}}
	ex.routes.Update(server, routing.View{ClusterUUID: "uuid", Leaders: leaders})
}

// serve passes an agent's request to a server and waits for the response.
func serve(ctx context.Context, server *Executor, request []byte) (response []byte, err error) {
	done := make(chan struct{})
	startServing(ctx, server, slices.Clone(request), func(b []byte, serveErr error) {
		response, err = b, serveErr
		close(done)
	})
	<-done
	return response, err
}

// startServing passes an agent's request to a server, in a batch of its own.
func startServing(ctx context.Context, server *Executor, request []byte, reply func([]byte, error)) {
	server.engine.Batch(func(b *replica.Batch) { server.Serve(ctx, b, agentID, request, reply) })
}
