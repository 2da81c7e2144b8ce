package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// maxRetainedBytes is the size above which a lost response cannot be recovered; see "Request outcomes"
// in docs/consistency.md.
const maxRetainedBytes = 16 << 10

// Every operation must return through an agent what it returns on one healthy server, although routes
// change and responses get lost. The simulation cannot check this, because it switches tasks only when
// they wait.
func TestDo_RespondsLikeOneHealthyServer(t *testing.T) {
	const minRequests, maxRequests = 4000, 10_000
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // the elections need a thread of their own
	healthy := newLeader(t)
	cluster := newUnstableCluster(t)
	direct, routed := newTwinClient(healthy), newTwinClient(cluster.agent)
	uncovered := forwardedOps()
	for i := 0; i < minRequests || len(uncovered) > 0; i++ {
		if i == maxRequests {
			t.Fatalf("%v never had an effect; add their arguments to twinClient.buildRequest", uncovered)
		}
		want, err := direct.sendNext(t.Context())
		check.Must(t, err)
		op := want.command.Op()
		losesResponse := i%2 == 0 && !want.isTooLargeToRetain()
		if losesResponse {
			runSuccessor(t, healthy, want)
			cluster.loseNextResponse(func() { runSuccessor(t, cluster.leader, want) })
		}
		got, err := routed.sendNext(t.Context())
		// A repetition must not take the next request's lost response.
		cluster.agent.waitForAll(t.Context(), cluster.agent.background.find(got.command))
		if losesResponse && op == command.OpLabelImports {
			got.result.Changed = want.result.Changed // the retry finds the labels set, which later listings compare
		}
		if losesResponse && op == command.OpDropCache {
			got = want // the retry finds the entries gone, which later reads compare
		}

		// A broadcast mutation is retried only if it is idempotent. Later responses show that it was executed once.
		if p := op.Properties(); losesResponse && p.Mutates && !p.Idempotent && p.Routing == command.Broadcast {
			if !errors.Is(err, command.ErrOutcomeUnknown) {
				t.Fatalf("request %d, %v: error = %v, want ErrOutcomeUnknown", i, op, err)
			}
		} else if err != nil || got.String() != want.String() {
			t.Fatalf("request %d, %v: error = %v\n got %.2000s\nwant %.2000s", i, op, err, got, want)
		}
		if losesResponse && want.hadEffect() {
			uncovered = slices.DeleteFunc(uncovered, func(other command.Op) bool { return other == op })
		}
	}
}

func forwardedOps() []command.Op {
	return slices.DeleteFunc(command.Ops(), func(op command.Op) bool { return op.Properties().Routing == command.Local })
}

// runSuccessor lets another client use the lock that a request has just released.
func runSuccessor(t *testing.T, server *Executor, after exchange) {
	if !command.Unblocks(after.command, after.result) {
		return
	}
	ops := []command.Op{command.OpLockAcquire, command.OpLockRelease}
	if after.command.Op().Properties().Target == command.Sessions {
		ops = []command.Op{command.OpSessionOpen, command.OpSessionRelease}
	}
	args := commandtest.Args{"Keyspace": testKeyspace, "Key": after.command.Head().Key, "Token": "successor", "Lease": time.Hour}
	for _, op := range ops {
		if _, err := server.Do(t.Context(), commandtest.New(op, args)); err != nil {
			t.Errorf("%v of the successor: %v", op, err)
		}
	}
}

// unstableCluster is an agent whose groups keep moving between two servers. One engine stands in for
// both, as if replication were instantaneous.
type unstableCluster struct {
	agent, leader *Executor
	onLoss        atomic.Pointer[func()] // nil unless the next response is to be lost
}

func newUnstableCluster(t *testing.T) *unstableCluster {
	cl := &unstableCluster{leader: newLeader(t)}
	tenants := tenant.NewSet(map[string]tenant.Limits{testKeyspace.Tenant: {}})
	cl.leader.host.Reservation = func(name string) tenant.Reservation { return tenants.MustGet(name).NewReservation(0) }
	cl.agent = newAgent(cl.call)
	servers := []uint64{1 << 32, 2 << 32}
	for _, server := range servers {
		cl.agent.setLeader(0, server, firstTerm) // makes it reachable without a relay
	}
	var elections sync.WaitGroup
	t.Cleanup(elections.Wait)
	elections.Go(func() {
		for term := uint64(firstTerm + 1); t.Context().Err() == nil; term++ {
			view := routing.View{ClusterUUID: "uuid"}
			for group := range membership.Groups {
				elected := servers[rand.IntN(len(servers))]
				view.Leaders = append(view.Leaders, routing.Leader{Group: group, Server: elected, Term: term, Time: testTime})
			}
			cl.agent.routes.Update(servers[0], view)
		}
	})
	return cl
}

// loseNextResponse drops the response to the next attempt, and calls beforeRetry instead.
func (cl *unstableCluster) loseNextResponse(beforeRetry func()) { cl.onLoss.Store(&beforeRetry) }

func (cl *unstableCluster) call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	if rand.IntN(10) == 0 {
		return nil, transport.ErrNotSent
	}
	c, err := command.DecodeRequest(request[1:])
	if err != nil {
		return nil, err
	}
	c.Head().Attempt = nil // the engine remains in its first term
	response, err := serve(ctx, cl.leader, command.AppendRequest([]byte{requestCommand}, c))
	if beforeRetry := cl.onLoss.Swap(nil); beforeRetry != nil {
		(*beforeRetry)()
		return nil, transport.ErrNoResponse
	}
	return response, err
}

// twinClient sends the same pseudorandom requests as every other one.
type twinClient struct {
	executor *Executor
	random   *rand.Rand

	// The latest tokens that the server has issued, by key.
	fencingTokens map[string]uint64
	watchTokens   map[string]uint64

	justWatched string // the key of the previous request, if that was a Watch
}

func newTwinClient(ex *Executor) *twinClient {
	return &twinClient{
		executor: ex, random: rand.New(rand.NewPCG(1, 1)),
		fencingTokens: make(map[string]uint64), watchTokens: make(map[string]uint64),
	}
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (tc *twinClient) sendNext(ctx context.Context) (exchange, error) {
	op := pick(tc.random, forwardedOps()...)
	if tc.random.IntN(4) == 0 { // creates the entries that the other operations need
		op = pick(tc.random, command.OpSessionOpen, command.OpSessionCommit, command.OpLockAcquire,
			command.OpSet, command.OpHashSet, command.OpBatch)
	}
	key := pick(tc.random, "a", "b")
	if op == command.OpSessionImport { // it has no effect on a session that has been used
		key = pick(tc.random, key, fmt.Sprint("imported", tc.random.Uint32()))
	}
	if tc.justWatched != "" && tc.random.IntN(2) == 0 { // a later check would find the key modified
		op, key = command.OpCheckWatch, tc.justWatched
	}
	tc.justWatched = ""
	c := tc.buildRequest(op, key)
	r, err := tc.executor.Do(ctx, c)
	switch c := c.(type) {
	case *command.SessionOpen:
		if c.Response.Locked {
			tc.fencingTokens[key] = c.Response.FencingToken
		}
	case *command.Watch:
		tc.watchTokens[key] = c.Response.WatchToken
		tc.justWatched = key
	}
	return exchange{command: c, result: r}, err
}

func (tc *twinClient) buildRequest(op command.Op, key string) command.Command {
	size := pick(tc.random, 1, 1, 1, maxRetainedBytes+1, tenant.UnreservedBytes+1)
	value := bytes.Repeat(fmt.Append(nil, tc.random.IntN(10)), size)
	field := []byte("field")
	args := commandtest.Args{
		"Keyspace": testKeyspace, "Key": key, "NewKey": findKeyInSameGroup(key), "Shard": command.ShardOfKey([]byte(key)),
		"MaxResponseBytes": pick(tc.random, tenant.UnreservedBytes, 4<<20), "Limit": 1 << 20, "MaxLength": 1 << 20,
		"Token": pick(tc.random, "own", "own", "own", "other"), "Lease": time.Hour, "TTLMillis": 1000,
		"Value": value, "Increment": "1", "Delta": tc.random.IntN(1000), "WatchToken": tc.watchTokens[key],
		"Field": field, "Fields": [][]byte{field}, "Pairs": [][]byte{field, value},
	}
	for _, flag := range []string{"Release", "Touch", "ReadIfBusy", "Shared", "ReturnOld", "Remove", "AtomicPerGroup", "Evictable"} {
		args[flag] = pick(tc.random, false, true)
	}
	if op.Properties().Target == command.Sessions {
		args["FencingToken"] = tc.fencingTokens[key]
		args["Handle"] = command.HandleOf(key)
	}
	c := commandtest.New(op, args)
	switch c := c.(type) {
	case *command.SessionImport:
		c.Value = fmt.Appendf(nil, `user|i:7;n|s:%d:"%s";`, len(value), value)
	case *command.LabelImports:
		c.Key = nil // it would select one shard
		c.SessionFilter = command.SessionFilter{Label: []byte("7")}
		c.Text, c.LabelKey, c.Format = c.Label, "user", "php"
	}
	if batch, ok := c.(*command.Batch); ok {
		for i := range 2 * membership.Groups {
			header := command.ForKey(testKeyspace, fmt.Append(nil, "counter", i))
			batch.Commands = append(batch.Commands, &command.Incr{Header: header, Delta: tc.random.Int64N(1000)})
		}
	}
	return c
}

func findKeyInSameGroup(key string) []byte {
	for i := 0; ; i++ {
		if other := fmt.Append(nil, key, i); membership.GroupOfKey(other) == membership.GroupOfKey([]byte(key)) {
			return other
		}
	}
}

// exchange is a request with its response.
type exchange struct {
	command command.Command
	result  command.Result
}

// response returns the typed response, which is invalid if the operation has none.
func (x exchange) response() reflect.Value {
	return reflect.ValueOf(x.command).Elem().FieldByName("Response")
}

func (x exchange) isTooLargeToRetain() bool {
	p := command.PropertiesOf(x.command)
	return p.ReturnsValue && x.result.Changed && command.ResponseSize(x.command, x.result) > maxRetainedBytes
}

// hadEffect reports whether a mutation has changed something, or a read has found something.
func (x exchange) hadEffect() bool {
	if x.command.Op().Properties().Mutates {
		return x.result.Changed
	}
	return x.result.Found || x.response().IsValid() && !x.response().IsZero()
}

// String describes the result and every field of the response.
func (x exchange) String() string {
	isUnordered := x.command.Op().Properties().Routing == command.Broadcast
	text := fmt.Sprintf("%+v %s", x.result, describeValue(x.response(), isUnordered))
	if batch, ok := x.command.(*command.Batch); ok {
		for _, member := range batch.Commands {
			text += describeValue(exchange{command: member}.response(), false)
		}
	}
	return text
}

// opaqueFields may differ between two healthy servers, so only their presence is compared. They hold
// revisions or, in one case, a random key.
var opaqueFields = []string{"FencingToken", "Revision", "Generation", "Version", "WatchToken", "Records", "Key"}

func describeValue(v reflect.Value, isUnordered bool) string {
	var parts []string
	switch v = reflect.Indirect(v); {
	case !v.IsValid() || v.IsZero():
		return "-"
	case v.Type() == reflect.TypeFor[[]byte]():
		return fmt.Sprintf("%d bytes %.8x", v.Len(), sha256.Sum256(v.Bytes()))
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, describeValue(v.Index(i), isUnordered))
		}
		if isUnordered {
			slices.Sort(parts)
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			name, field := v.Type().Field(i).Name, v.Field(i)
			if slices.Contains(opaqueFields, name) {
				field = reflect.ValueOf(!field.IsZero())
			}
			parts = append(parts, name+":"+describeValue(field, isUnordered))
		}
	default:
		return fmt.Sprint(v)
	}
	return "{" + strings.Join(parts, " ") + "}"
}
