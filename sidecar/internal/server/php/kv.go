package php

import (
	"context"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// writeFound writes a value, or nil if the key does not exist.
func writeFound(w *wire.Writer, found bool, value *command.ValueResponse) {
	if !found {
		w.Nil()
		return
	}
	writeValue(w, value)
}

func writeValue(w *wire.Writer, value *command.ValueResponse) {
	*w.Out = slices.Grow(*w.Out, value.Len()+16)
	w.BinaryHeader(value.Len())
	*w.Out = value.Append(*w.Out)
}

// ifExpected returns the condition of a request with an optional expected value.
func ifExpected(expected []byte) command.Condition {
	if expected == nil {
		return command.Always
	}
	return command.IfEqual
}

func kvGet(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &c.reused.get
	*cmd = command.Get{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	writeFound(w, r.Found, &cmd.Response)
	return err
}

func kvGetDel(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &command.GetDelete{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	writeFound(w, r.Found, &cmd.Response)
	return err
}

// keysPerYield is how many keys a multi-key request processes before yielding to other connections.
const keysPerYield = 32

func (c *conn) executeNthKey(i int, cmd command.Command) (command.Result, error) {
	if i%keysPerYield == keysPerYield-1 && !c.yieldAndContinue() {
		return command.Result{}, locks.ErrClosed
	}
	return c.executeChecked(cmd)
}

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
		writeFound(w, r.Found, &cmd.Response)
	}
	return nil
}

func kvSet(c *conn, req wire.SetRequest, w *wire.Writer) error {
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
		return c.invalidRequest("nx, xx and ifeq are mutually exclusive")
	case req.KeepTTL && req.TTLMillis > 0:
		return c.invalidRequest("ttl_ms and keepttl are mutually exclusive")
	case req.NX:
		cmd.If = command.IfAbsent
	case req.XX:
		cmd.If = command.IfPresent
	}
	r, err := c.executeChecked(cmd)
	if !req.Get {
		w.Bool(r.Applied)
		return err
	}
	w.List(2)
	w.Bool(r.Applied)
	writeFound(w, r.Found, &cmd.Response)
	return err
}

func kvSetNX(c *conn, req wire.SetNXRequest, w *wire.Writer) error {
	return kvSet(c, wire.SetRequest{KeyRef: req.KeyRef, Value: req.Value, TTLMillis: req.TTLMillis, NX: true}, w)
}

// countKeys returns a handler that executes op on each key and responds with the number of keys
// found or changed.
func countKeys(op command.Op) func(*conn, wire.KeysRequest, *wire.Writer) error {
	return func(c *conn, req wire.KeysRequest, w *wire.Writer) error {
		keys := req.Keys
		if req.Key != nil {
			keys = append(keys, req.Key)
		}
		if len(keys) == 0 {
			return c.invalidRequest("at least one key is required")
		}
		n := 0
		cmd := op.New()
		for i, key := range keys {
			*cmd.Head() = c.header(req.Bucket, key)
			r, err := c.executeNthKey(i, cmd)
			if err != nil {
				return err
			}
			if r.Applied || r.Found {
				n++
			}
		}
		w.Int(int64(n))
		return nil
	}
}

// respondChanged executes cmd and responds with whether it changed anything.
func (c *conn) respondChanged(cmd command.Command, w *wire.Writer) error {
	r, err := c.executeChecked(cmd)
	w.Bool(r.Applied)
	return err
}

func kvDelIfEq(c *conn, req wire.DelIfEqRequest, w *wire.Writer) error {
	cmd := &command.Delete{Header: c.header(req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	return c.respondChanged(cmd, w)
}

func kvFlush(c *conn, req wire.FlushRequest, w *wire.Writer) error {
	return c.respondChanged(&command.Flush{Header: c.header(req.Bucket, nil)}, w)
}

func kvExpire(c *conn, req wire.ExpireRequest, w *wire.Writer) error {
	return kvExpireIfEq(c, wire.ExpireIfEqRequest{ExpireRequest: req}, w)
}

// kvExpireIfEq responds with false and changes nothing unless the TTL is positive.
func kvExpireIfEq(c *conn, req wire.ExpireIfEqRequest, w *wire.Writer) error {
	if req.TTLMillis <= 0 {
		w.Bool(false)
		return nil
	}
	cmd := &command.Expire{Header: c.header(req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	cmd.TTLMillis = req.TTLMillis
	return c.respondChanged(cmd, w)
}

func kvPersist(c *conn, req wire.KeyRef, w *wire.Writer) error {
	return c.respondChanged(&command.Expire{Header: c.header(req.Bucket, req.Key)}, w)
}

func kvTTL(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &command.TTL{Header: c.header(req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	if !r.Found {
		w.Int(-2)
		return err
	}
	w.Int(cmd.Response.TTLMillis)
	return err
}

func kvIncrBy(c *conn, req wire.IncrByRequest, w *wire.Writer) error {
	cmd := &command.Incr{Header: c.header(req.Bucket, req.Key)}
	switch string(req.IfMissing) {
	case "", "create":
	case "fail":
		cmd.MustExist = true
	default:
		return c.invalidRequest("missing is %q; it must be create or fail", req.IfMissing)
	}
	cmd.Delta = req.Delta.Or(1)
	cmd.TTLMillis = req.TTLMillis
	if req.Floor.Present {
		cmd.Floor = new(req.Floor.Value)
	}
	r, err := c.executeChecked(cmd)
	if !r.Found {
		w.Nil()
		return err
	}
	w.Int(cmd.Response.Number)
	return err
}

func kvAppend(c *conn, req wire.AppendValueRequest, w *wire.Writer) error {
	cmd := &command.Append{Header: c.header(req.Bucket, req.Key)}
	cmd.Value = req.Value
	cmd.MaxLength = c.s.cfg.MaxFrame
	r, err := c.executeChecked(cmd)
	if r.Reason == command.TooLong {
		err = wire.TooLargeError("the value", int(r.RequiredBytes), cmd.MaxLength)
	}
	w.Int(cmd.Response.Length)
	return err
}

func kvStrlen(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &command.Strlen{Header: c.header(req.Bucket, req.Key)}
	_, err := c.executeChecked(cmd)
	w.Int(cmd.Response.Length)
	return err
}

func kvScan(c *conn, req wire.ScanRequest, w *wire.Writer) error {
	cmd := &command.Scan{
		Header:    c.header(req.Bucket, nil),
		KeyPrefix: req.StartsWith,
		Cursor:    uint64(req.Cursor),
		Limit:     clampLimit(req.Count),
	}
	_, err := c.executeChecked(cmd)
	if err != nil {
		return err
	}
	size := 0
	for _, key := range cmd.Response.Keys {
		size += len(key)
	}
	if err := c.memory.ensure(int64(size)); err != nil {
		return err
	}
	w.List(2)
	w.Uint(cmd.Response.Cursor)
	w.List(len(cmd.Response.Keys))
	for _, key := range cmd.Response.Keys {
		w.BinaryHeader(len(key))
		*w.Out = append(*w.Out, key...)
	}
	return nil
}

func kvWait(c *conn, req wire.WaitRequest, w *wire.Writer) error {
	knownVersion := uint64(req.Version)
	timeout := locks.Milliseconds(req.TimeoutMillis)
	cmd := detachCommand(&command.GetVersion{Header: c.header(req.Bucket, req.Key), KnownVersion: knownVersion})
	respond := func(w *wire.Writer, r *command.Result, changed bool) {
		if !changed {
			w.Nil()
			return
		}
		w.Map(2)
		writeFound(w.Field("value"), r.Found, &cmd.Response.ValueResponse)
		w.Field("version").Uint(cmd.Response.Version)
	}
	r, err := c.execute(cmd)
	if err != nil || cmd.Response.Version != knownVersion || timeout == 0 {
		respond(w, &r, cmd.Response.Version != knownVersion)
		return err
	}
	waiters := &c.s.cfg.Tenant.Waiters
	if !waiters.TryAcquire(1) {
		return c.rejectWaiter()
	}
	pending := &wait{quota: waiters, retainedBytes: retainedSize(cmd.Key, nil)}
	pending.run = func(ctx context.Context, w *wire.Writer) error {
		r, done, err := c.client.Watch(ctx, cmd, knownVersion, timeout)
		pending.afterSend = done
		if err == nil {
			respond(w, &r, done != nil)
		}
		return err
	}
	return c.deferResponse(pending)
}
