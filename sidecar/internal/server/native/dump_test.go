package native

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func TestDump_RequiresOperatorOnMainSocket(t *testing.T) {
	tenantClient := startServer(t, func(c *Config, _ *locks.Config) { c.IsMainSocket = false }).connect()
	tenantClient.mustFail(wire.Refused, "not_operator", "server.dump")
	tenantClient.mustFail(wire.Refused, "not_operator", "server.status", "details", true)

	s := startServer(t, nil).s
	// The peer credentials are faked because changing the UID requires root.
	for _, uid := range []int{os.Geteuid() + 4711, unknownUID} {
		_, err := serverDump(&conn{s: s, peer: peer{uid: uid}}, wire.DumpRequest{})
		if e, ok := errors.AsType[*wire.Error](err); !ok || detail(e, "reason") != "not_operator" {
			t.Errorf("user %d: %v", uid, err)
		}
	}
}

// flakyDumpExecutor loses the response to every other Dump.
type flakyDumpExecutor struct {
	command.Executor
	dumps atomic.Int64
}

func (e *flakyDumpExecutor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	r, err := e.Executor.Do(ctx, c)
	if c.Op() == command.OpDump && e.dumps.Add(1)%2 == 1 {
		return command.Result{}, command.ErrUnavailable
	}
	return r, err
}

func TestDump_SplitsLargeRecordsAndResumesAfterErrors(t *testing.T) {
	const maxFrame = 64 << 10
	value := make([]byte, 5*maxFrame) // the Redis endpoint has a separate limit
	rand.Read(value)
	state := store.New(store.Limits{})
	state.Apply(&command.Set{Header: command.ForKey(command.Keyspace{Tenant: "other"}, []byte("k")), Value: value})
	executor := &flakyDumpExecutor{Executor: journal.NewLocal(state, now, nil)}
	cli := startServerWith(t, executor, func(c *Config, _ *locks.Config) {
		c.MaxFrame = maxFrame
	}).connect()

	var stream []byte
	for failures := 0; ; {
		var chunk wire.DumpResponse
		err := cli.CallInto(t.Context(), "server.dump", p("offset", len(stream)), &chunk)
		if err != nil {
			wantError(t, "server.dump", nil, err, wire.Unavailable)
			if failures++; failures > 2*command.Shards {
				t.Fatal("the dump makes no progress")
			}
			continue
		}
		if len(chunk.Data) == 0 {
			break
		}
		stream = append(stream, chunk.Data...)
		cli.mustFail(wire.Protocol, "", "server.dump", "offset", len(stream)+1)
	}
	if n := bytes.Count(stream, value); n != 1 {
		t.Errorf("the dump contains the value %d times", n)
	}
}
