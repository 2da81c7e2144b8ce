package commandtest

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Remote is an Executor that behaves like a cluster whose leaders are other nodes. Commands fail
// with ErrUnavailable if their key starts with "down", and with ErrOutcomeUnknown for "lost".
type Remote struct {
	Leader     command.Executor
	RoundTrips atomic.Int64
}

// Do implements command.Executor. It panics if a batch would be unsafe to retry in a cluster.
func (e *Remote) Do(ctx context.Context, c command.Command) (command.Result, error) {
	e.RoundTrips.Add(1)
	batch, ok := c.(*command.Batch)
	if !ok {
		if err := failureOf(c); err != nil {
			return command.Result{}, err
		}
		return e.forward(ctx, c)
	}
	if !command.PropertiesOf(c).Idempotent && !command.NeedsRequestID(c) {
		panic("commandtest: a non-atomic batch both mutates and returns values")
	}
	reachable := command.Clone(batch)
	reachable.Commands = nil
	errs := make([]error, len(batch.Commands))
	for i, member := range batch.Commands {
		errs[i] = failureOf(member)
		if errs[i] == nil {
			reachable.Commands = append(reachable.Commands, member)
		}
	}
	r, err := e.forward(ctx, reachable)
	batch.Response = reachable.Response
	if err != nil || !r.Applied || len(reachable.Commands) == len(batch.Commands) {
		return r, err
	}
	batch.Response = command.BatchResponse{Results: make([]command.Result, len(errs)), Errors: errs}
	results := reachable.Response.Results
	for i := range errs {
		if errs[i] == nil {
			batch.Response.Results[i] = results[0]
			results = results[1:]
		}
	}
	return command.Result{}, command.ErrOutcomeUnknown
}

func (e *Remote) forward(ctx context.Context, c command.Command) (command.Result, error) {
	received, err := command.DecodeRequest(command.AppendRequest(nil, c))
	if err != nil {
		return command.Result{}, err
	}
	r, err := e.Leader.Do(ctx, received)
	if err != nil {
		return command.Result{}, err
	}
	return command.DecodeResponse(command.AppendResponse(nil, received, r), c)
}

func failureOf(c command.Command) error {
	switch key := c.Head().Key; {
	case bytes.HasPrefix(key, []byte("down")):
		return command.ErrUnavailable
	case bytes.HasPrefix(key, []byte("lost")):
		return command.ErrOutcomeUnknown
	}
	return nil
}
