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
	r, err := c.ask(cmd)
	writeFound(w, r.Found, &cmd.Response)
	return err
}

func kvGetDel(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &command.GetDelete{Header: c.header(req.Bucket, req.Key)}
	r, err := c.ask(cmd)
	writeFound(w, r.Found, &cmd.Response)
	return err
}

// keysAtOnce is after how many keys of one request other connections may run.
const keysAtOnce = 32

func (c *conn) oneOf(i int, cmd command.Command) (command.Result, error) {
	if i%keysAtOnce == keysAtOnce-1 && !c.proceed() {
		return command.Result{}, locks.ErrClosed
	}
	return c.ask(cmd)
}

func kvMGet(c *conn, req wire.MGetRequest, w *wire.Writer) error {
	before := len(*w.Out)
	w.List(len(req.Keys))
	for i, key := range req.Keys {
		cmd := &c.reused.get
		*cmd = command.Get{Header: c.header(req.Bucket, key)}
		cmd.MaxResponseBytes = max(1, c.Memory.Capacity()-int64(len(*w.Out)-before))
		r, err := c.oneOf(i, cmd)
		if err != nil {
			return err
		}
		if size := len(*w.Out) - before + cmd.Response.Len(); size > c.s.cfg.MaxFrame {
			return wire.TooLargeError("the answer", size, c.s.cfg.MaxFrame)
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
		return c.misused("give at most one of nx, xx and ifeq")
	case req.KeepTTL && req.TTLMillis > 0:
		return c.misused("give at most one of ttl_ms and keepttl")
	case req.NX:
		cmd.If = command.IfAbsent
	case req.XX:
		cmd.If = command.IfPresent
	}
	r, err := c.ask(cmd)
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

// count returns the handler of a method that runs a command for each key of the request, and
// answers how many keys were found or changed.
func count(op command.Op) func(*conn, wire.KeysRequest, *wire.Writer) error {
	return func(c *conn, req wire.KeysRequest, w *wire.Writer) error {
		keys, n := req.Keys, 0
		if req.Key != nil {
			keys = append(keys, req.Key)
		}
		if len(keys) == 0 {
			return c.misused("a key is needed")
		}
		cmd := op.New()
		for i, key := range keys {
			*cmd.Head() = c.header(req.Bucket, key)
			r, err := c.oneOf(i, cmd)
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
	r, err := c.ask(cmd)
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
	r, err := c.ask(cmd)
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
		return c.misused("missing is %q; it can be create or fail", req.IfMissing)
	}
	cmd.Delta, cmd.TTLMillis = req.Delta.Or(1), req.TTLMillis
	if req.Floor.Present {
		cmd.Floor = new(req.Floor.Value)
	}
	r, err := c.ask(cmd)
	if !r.Found {
		w.Nil()
		return err
	}
	w.Int(cmd.Response.Number)
	return err
}

func kvAppend(c *conn, req wire.AppendValueRequest, w *wire.Writer) error {
	cmd := &command.Append{Header: c.header(req.Bucket, req.Key)}
	cmd.Value, cmd.MaxLength = req.Value, c.s.cfg.MaxFrame
	r, err := c.ask(cmd)
	if r.Reason == command.TooLong {
		err = wire.TooLargeError("the value", int(r.RequiredBytes), cmd.MaxLength)
	}
	w.Int(cmd.Response.Length)
	return err
}

func kvStrlen(c *conn, req wire.KeyRef, w *wire.Writer) error {
	cmd := &command.Strlen{Header: c.header(req.Bucket, req.Key)}
	_, err := c.ask(cmd)
	w.Int(cmd.Response.Length)
	return err
}

// The number of keys in one answer to a scan: the default and the maximum.
const (
	scanCount    = 1_000
	maxScanCount = 10_000
)

func kvScan(c *conn, req wire.ScanRequest, w *wire.Writer) error {
	cmd := &command.Scan{
		Header:    c.header(req.Bucket, nil),
		KeyPrefix: req.StartsWith,
		Cursor:    uint64(req.Cursor),
		Limit:     limited(req.Count, scanCount, maxScanCount),
	}
	_, err := c.ask(cmd)
	if err != nil {
		return err
	}
	size := 0
	for _, key := range cmd.Response.Keys {
		size += len(key)
	}
	if err := c.memory.take(int64(size)); err != nil {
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
	known := uint64(req.Version)
	timeout := locks.Milliseconds(req.TimeoutMillis)
	cmd := own(&command.GetVersion{Header: c.header(req.Bucket, req.Key), KnownVersion: known})
	answer := func(w *wire.Writer, r *command.Result, changed bool) {
		if !changed {
			w.Nil()
			return
		}
		w.Map(2)
		writeFound(w.Field("value"), r.Found, &cmd.Response.ValueResponse)
		w.Field("version").Uint(cmd.Response.Version)
	}
	r, err := c.do(cmd)
	if err != nil || cmd.Response.Version != known || timeout == 0 {
		answer(w, &r, cmd.Response.Version != known)
		return err
	}
	waiters := &c.s.cfg.Tenant.Waiters
	if !waiters.TryAcquire(1) {
		return c.tooManyWait()
	}
	later := &wait{quota: waiters, kept: keeps(cmd.Key, nil)}
	later.run = func(ctx context.Context, w *wire.Writer) error {
		r, done, err := c.client.Watch(ctx, cmd, known, timeout)
		later.after = done
		if err == nil {
			answer(w, &r, done != nil)
		}
		return err
	}
	return c.answerLater(later)
}
