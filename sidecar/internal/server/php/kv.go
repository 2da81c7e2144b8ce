package php

import (
	"context"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func valueResponse(found bool, value *command.ValueResponse) wire.ValueResponse {
	return wire.ValueResponse{Value: wire.BinaryResponse(*value), Present: found}
}

// ifExpected returns the condition of a request with an optional expected value.
func ifExpected(expected []byte) command.Condition {
	if expected == nil {
		return command.Always
	}
	return command.IfEqual
}

func kvGet(c *conn, req wire.KeyRef) (wire.ValueResponse, error) {
	cmd := &c.reused.get
	*cmd = command.Get{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	return valueResponse(r.Found, &cmd.Response), err
}

func kvGetDel(c *conn, req wire.KeyRef) (wire.ValueResponse, error) {
	cmd := &command.GetDelete{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	return valueResponse(r.Found, &cmd.Response), err
}

// keysPerYield is how many keys a multi-key request processes before yielding to other connections.
const keysPerYield = 32

func (c *conn) executeNthKey(i int, cmd command.Command) (command.Result, error) {
	if i%keysPerYield == keysPerYield-1 && !c.yieldAndContinue() {
		return command.Result{}, locks.ErrClosed
	}
	return c.executeChecked(cmd)
}

// kvMGet encodes each value before it reads the next, so that the output buffer quota covers all
// the memory that the response needs.
func kvMGet(c *conn, req wire.MGetRequest, w *wire.Writer) error {
	before := len(*w.Out)
	w.List(len(req.Keys))
	for i, key := range req.Keys {
		cmd := &c.reused.get
		*cmd = command.Get{Header: c.header(req.Bucket, key)}
		cmd.MaxResponseBytes = max(1, c.Memory.Capacity()-int64(len(*w.Out)-before))
		r, err := c.executeNthKey(i, cmd)
		if err != nil {
			return err
		}
		if size := len(*w.Out) - before + cmd.Response.Len(); size > c.s.cfg.MaxFrame {
			return wire.TooLargeError("the response", size, c.s.cfg.MaxFrame)
		}
		valueResponse(r.Found, &cmd.Response).Encode(w)
	}
	return nil
}

func kvSet(c *conn, req wire.SetRequest) (wire.SetResponse, error) {
	cmd := &c.reused.set
	*cmd = command.Set{
		Header:    c.header(req.Bucket, req.Key),
		Expiry:    command.Expiry{TTLMillis: req.TTLMillis},
		Value:     req.Value,
		If:        ifExpected(req.IfEq),
		Expected:  req.IfEq,
		KeepTTL:   req.KeepTTL,
		ReturnOld: req.Get,
	}
	switch {
	case req.NX && req.XX, (req.NX || req.XX) && req.IfEq != nil:
		return wire.SetResponse{}, c.invalidRequest("nx, xx and ifeq are mutually exclusive")
	case req.KeepTTL && req.TTLMillis > 0:
		return wire.SetResponse{}, c.invalidRequest("ttl_ms and keepttl are mutually exclusive")
	case req.NX:
		cmd.If = command.IfAbsent
	case req.XX:
		cmd.If = command.IfPresent
	}
	r, err := c.executeChecked(cmd)
	return wire.SetResponse{Applied: r.Applied, ReturnOld: req.Get, Old: valueResponse(r.Found, &cmd.Response)}, err
}

func kvSetNX(c *conn, req wire.SetNXRequest) (wire.SetResponse, error) {
	return kvSet(c, wire.SetRequest{KeyRef: req.KeyRef, Value: req.Value, TTLMillis: req.TTLMillis, NX: true})
}

// countKeys returns a handler that executes op on each key and responds with the number of keys
// found or changed.
func countKeys(op command.Op) func(*conn, wire.KeysRequest) (wire.IntResponse, error) {
	return func(c *conn, req wire.KeysRequest) (wire.IntResponse, error) {
		keys := req.Keys
		if req.Key != nil {
			keys = append(keys, req.Key)
		}
		if len(keys) == 0 {
			return 0, c.invalidRequest("at least one key is required")
		}
		var n wire.IntResponse
		cmd := op.New()
		for i, key := range keys {
			*cmd.Head() = c.header(req.Bucket, key)
			r, err := c.executeNthKey(i, cmd)
			if err != nil {
				return 0, err
			}
			if r.Applied || r.Found {
				n++
			}
		}
		return n, nil
	}
}

// respondChanged executes cmd and responds with whether it changed anything.
func (c *conn) respondChanged(cmd command.Command) (wire.BoolResponse, error) {
	r, err := c.executeChecked(cmd)
	return wire.BoolResponse(r.Applied), err
}

func kvDelIfEq(c *conn, req wire.DelIfEqRequest) (wire.BoolResponse, error) {
	cmd := &command.Delete{Header: c.header(req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	return c.respondChanged(cmd)
}

func kvFlush(c *conn, req wire.FlushRequest) (wire.BoolResponse, error) {
	return c.respondChanged(&command.Flush{Header: c.header(req.Bucket, nil)})
}

func kvExpire(c *conn, req wire.ExpireRequest) (wire.BoolResponse, error) {
	return kvExpireIfEq(c, wire.ExpireIfEqRequest{ExpireRequest: req})
}

// kvExpireIfEq responds with false and changes nothing unless the TTL is positive.
func kvExpireIfEq(c *conn, req wire.ExpireIfEqRequest) (wire.BoolResponse, error) {
	if req.TTLMillis <= 0 {
		return false, nil
	}
	cmd := &command.Expire{Header: c.header(req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	cmd.TTLMillis = req.TTLMillis
	return c.respondChanged(cmd)
}

func kvPersist(c *conn, req wire.KeyRef) (wire.BoolResponse, error) {
	return c.respondChanged(&command.Expire{Header: c.header(req.Bucket, req.Key)})
}

func kvTTL(c *conn, req wire.KeyRef) (wire.IntResponse, error) {
	cmd := &command.TTL{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	if !r.Found {
		return -2, err
	}
	return wire.IntResponse(cmd.Response.TTLMillis), err
}

func kvIncrBy(c *conn, req wire.IncrByRequest) (wire.Nullable[wire.IntResponse], error) {
	cmd := &command.Incr{Header: c.header(req.Bucket, req.Key)}
	switch string(req.IfMissing) {
	case "", "create":
	case "fail":
		cmd.MustExist = true
	default:
		return wire.Nullable[wire.IntResponse]{}, c.invalidRequest("missing is %q; it must be create or fail", req.IfMissing)
	}
	cmd.Delta = req.Delta.Or(1)
	cmd.TTLMillis = req.TTLMillis
	if req.Floor.Present {
		cmd.Floor = new(req.Floor.Value)
	}
	r, err := c.executeChecked(cmd)
	return wire.Nullable[wire.IntResponse]{Value: wire.IntResponse(cmd.Response.Number), Present: r.Found}, err
}

func kvAppend(c *conn, req wire.AppendValueRequest) (wire.IntResponse, error) {
	cmd := &command.Append{Header: c.header(req.Bucket, req.Key)}
	cmd.Value = req.Value
	cmd.MaxLength = c.s.cfg.MaxFrame
	r, err := c.executeChecked(cmd)
	if r.Reason == command.TooLong {
		err = wire.TooLargeError("the value", int(r.RequiredBytes), cmd.MaxLength)
	}
	return wire.IntResponse(cmd.Response.Length), err
}

func kvStrlen(c *conn, req wire.KeyRef) (wire.IntResponse, error) {
	cmd := &command.Strlen{Header: c.header(req.Bucket, req.Key)}
	_, err := c.executeChecked(cmd)
	return wire.IntResponse(cmd.Response.Length), err
}

func kvScan(c *conn, req wire.ScanRequest) (wire.ScanResponse, error) {
	cmd := &command.Scan{
		Header:    c.header(req.Bucket, nil),
		KeyPrefix: req.StartsWith,
		Cursor:    uint64(req.Cursor),
		Limit:     clampLimit(req.Count),
	}
	_, err := c.executeChecked(cmd)
	if err != nil {
		return wire.ScanResponse{}, err
	}
	size := 0
	for _, key := range cmd.Response.Keys {
		size += len(key)
	}
	if err := c.memory.ensure(int64(size)); err != nil {
		return wire.ScanResponse{}, err
	}
	return wire.ScanResponse{Cursor: cmd.Response.Cursor, Keys: cmd.Response.Keys}, nil
}

func kvWait(c *conn, req wire.WaitRequest) (wire.Nullable[wire.WaitResponse], error) {
	knownVersion := uint64(req.Version)
	timeout := locks.Milliseconds(req.TimeoutMillis)
	cmd := detachCommand(&command.GetVersion{Header: c.header(req.Bucket, req.Key), KnownVersion: knownVersion})
	respond := func(found, changed bool) wire.Nullable[wire.WaitResponse] {
		state := wire.WaitResponse{Value: valueResponse(found, &cmd.Response.ValueResponse), Version: cmd.Response.Version}
		return wire.Nullable[wire.WaitResponse]{Value: state, Present: changed}
	}
	r, err := c.execute(cmd)
	if err != nil || cmd.Response.Version != knownVersion || timeout == 0 {
		return respond(r.Found, cmd.Response.Version != knownVersion), err
	}
	waiters := &c.s.cfg.Tenant.Waiters
	if !waiters.TryAcquire(1) {
		return wire.Nullable[wire.WaitResponse]{}, c.rejectWaiter()
	}
	pending := &wait{quota: waiters, retainedBytes: retainedSize(cmd.Key, nil)}
	return deferResponse(c, pending, func(ctx context.Context) (wire.Nullable[wire.WaitResponse], error) {
		r, done, err := c.client.Watch(ctx, cmd, knownVersion, timeout)
		pending.afterSend = done
		return respond(r.Found, done != nil), err
	})
}
