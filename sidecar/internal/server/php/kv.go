package php

import (
	"context"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) kvCommand(op store.Op, req wire.KeyRef) *store.Command {
	return c.command(op, req.Bucket, req.Key)
}

// onlyIf makes a command apply only if the key has this value. Nil means that it always applies.
func onlyIf(cmd *store.Command, value []byte) *store.Command {
	if value != nil {
		cmd.If, cmd.Match = store.IfEqual, value
	}
	return cmd
}

// writeFound writes a value, or nil if the key does not exist.
func writeFound(w *wire.Writer, r *store.Result) {
	if !r.Found {
		w.Nil()
		return
	}
	writeValue(w, r)
}

func writeValue(w *wire.Writer, r *store.Result) {
	*w.Out = slices.Grow(*w.Out, r.Len()+16)
	w.Bytes(r.Len())
	*w.Out = r.Append(*w.Out)
}

// get returns the handler of a method that answers with the value of a key.
func get(op store.Op) func(*conn, wire.KeyRef, *wire.Writer) error {
	return func(c *conn, req wire.KeyRef, w *wire.Writer) error {
		r, err := c.ask(c.kvCommand(op, req))
		writeFound(w, &r)
		return err
	}
}

// keysAtOnce is after how many keys of one request other connections may run.
const keysAtOnce = 32

func (c *conn) oneOf(i int, cmd *store.Command) (store.Result, error) {
	if i%keysAtOnce == keysAtOnce-1 && !c.proceed() {
		return store.Result{}, locks.ErrClosed
	}
	return c.ask(cmd)
}

func kvMGet(c *conn, req wire.MGetRequest, w *wire.Writer) error {
	before := len(*w.Out)
	w.List(len(req.Keys))
	for i, key := range req.Keys {
		cmd := c.command(store.OpGet, req.Bucket, key)
		cmd.MaxResult = max(1, c.Memory.Has()-int64(len(*w.Out)-before))
		r, err := c.oneOf(i, cmd)
		if err != nil {
			return err
		}
		if size := len(*w.Out) - before + r.Len(); size > c.s.cfg.MaxFrame {
			return wire.TooLargeError("the answer", size, c.s.cfg.MaxFrame)
		}
		writeFound(w, &r)
	}
	return nil
}

func kvSet(c *conn, req wire.SetRequest, w *wire.Writer) error {
	cmd := onlyIf(c.kvCommand(store.OpSet, req.KeyRef), req.IfEq)
	switch {
	case req.NX && req.XX, (req.NX || req.XX) && req.IfEq != nil:
		return c.misused("give at most one of nx, xx and ifeq")
	case req.KeepTTL && req.TTLMillis > 0:
		return c.misused("give at most one of ttl_ms and keepttl")
	case req.NX:
		cmd.If = store.IfAbsent
	case req.XX:
		cmd.If = store.IfPresent
	}
	cmd.Value, cmd.TTL, cmd.KeepTTL, cmd.WantOld = req.Value, req.TTLMillis, req.KeepTTL, req.Get
	r, err := c.ask(cmd)
	if !req.Get {
		w.Bool(r.Done)
		return err
	}
	w.List(2)
	w.Bool(r.Done)
	writeFound(w, &r)
	return err
}

func kvSetNX(c *conn, req wire.SetNXRequest, w *wire.Writer) error {
	return kvSet(c, wire.SetRequest{KeyRef: req.KeyRef, Value: req.Value, TTLMillis: req.TTLMillis, NX: true}, w)
}

// count returns the handler of a method that runs a command for each key of the request, and
// answers how many keys were found or changed.
func count(op store.Op) func(*conn, wire.KeysRequest, *wire.Writer) error {
	return func(c *conn, req wire.KeysRequest, w *wire.Writer) error {
		keys, n := req.Keys, 0
		if req.Key != nil {
			keys = append(keys, req.Key)
		}
		if len(keys) == 0 {
			return c.misused("a key is needed")
		}
		for i, key := range keys {
			r, err := c.oneOf(i, c.command(op, req.Bucket, key))
			if err != nil {
				return err
			}
			if r.Done || r.Found {
				n++
			}
		}
		w.Int(int64(n))
		return nil
	}
}

// respondChanged executes cmd and responds with whether it changed anything.
func (c *conn) respondChanged(cmd *store.Command, w *wire.Writer) error {
	r, err := c.ask(cmd)
	w.Bool(r.Done)
	return err
}

func kvDelIfEq(c *conn, req wire.DelIfEqRequest, w *wire.Writer) error {
	return c.respondChanged(onlyIf(c.kvCommand(store.OpDel, req.KeyRef), req.Expected), w)
}

func kvFlush(c *conn, req wire.FlushRequest, w *wire.Writer) error {
	return c.respondChanged(c.command(store.OpFlush, req.Bucket, nil), w)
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
	cmd := onlyIf(c.kvCommand(store.OpExpire, req.KeyRef), req.Expected)
	cmd.TTL = req.TTLMillis
	return c.respondChanged(cmd, w)
}

func kvPersist(c *conn, req wire.KeyRef, w *wire.Writer) error {
	return c.respondChanged(c.kvCommand(store.OpExpire, req), w)
}

func kvTTL(c *conn, req wire.KeyRef, w *wire.Writer) error {
	r, err := c.ask(c.kvCommand(store.OpTTL, req))
	if !r.Found {
		r.N = -2
	}
	w.Int(r.N)
	return err
}

func kvIncrBy(c *conn, req wire.IncrByRequest, w *wire.Writer) error {
	cmd := c.kvCommand(store.OpIncr, req.KeyRef)
	switch string(req.IfMissing) {
	case "", "create":
	case "fail":
		cmd.If = store.IfPresent
	default:
		return c.misused("missing is %q; it can be create or fail", req.IfMissing)
	}
	cmd.Delta, cmd.TTL = req.Delta.Or(1), req.TTLMillis
	if req.Floor.Present {
		cmd.Floor = new(req.Floor.Value)
	}
	r, err := c.ask(cmd)
	if !r.Found {
		w.Nil()
		return err
	}
	w.Int(r.N)
	return err
}

func kvAppend(c *conn, req wire.AppendValueRequest, w *wire.Writer) error {
	cmd := c.kvCommand(store.OpAppend, req.KeyRef)
	cmd.Value, cmd.Limit = req.Value, c.s.cfg.MaxFrame
	r, err := c.ask(cmd)
	if r.Reason == store.TooLong {
		err = wire.TooLargeError("the value", int(r.N), cmd.Limit)
	}
	w.Int(r.N)
	return err
}

func kvStrlen(c *conn, req wire.KeyRef, w *wire.Writer) error {
	r, err := c.ask(c.kvCommand(store.OpStrlen, req))
	w.Int(r.N)
	return err
}

// The number of keys in one answer to a scan: the default and the maximum.
const (
	scanCount    = 1_000
	maxScanCount = 10_000
)

func kvScan(c *conn, req wire.ScanRequest, w *wire.Writer) error {
	cmd := c.command(store.OpScan, req.Bucket, nil)
	cmd.Match, cmd.Cursor, cmd.Limit = req.StartsWith, uint64(req.Cursor), limited(req.Count, scanCount, maxScanCount)
	r, err := c.ask(cmd)
	if err != nil {
		return err
	}
	size := 0
	for _, key := range r.Keys {
		size += len(key)
	}
	if err := c.memory.take(int64(size)); err != nil {
		return err
	}
	w.List(2)
	w.Uint(r.Cursor)
	w.List(len(r.Keys))
	for _, key := range r.Keys {
		w.Bytes(len(key))
		*w.Out = append(*w.Out, key...)
	}
	return nil
}

func kvWait(c *conn, req wire.WaitRequest, w *wire.Writer) error {
	cmd, known, timeout := own(c.kvCommand(store.OpVersion, req.KeyRef)), uint64(req.Version), locks.Milliseconds(req.TimeoutMillis)
	cmd.Fence = known
	answer := func(w *wire.Writer, r *store.Result, changed bool) {
		if !changed {
			w.Nil()
			return
		}
		w.Map(2)
		writeFound(w.Field("value"), r)
		w.Field("version").Uint(r.Version)
	}
	r, err := c.do(cmd)
	if err != nil || r.Version != known || timeout == 0 {
		answer(w, &r, r.Version != known)
		return err
	}
	waiters := &c.s.cfg.Tenant.Waiters
	if !waiters.Take(1) {
		return c.tooManyWait()
	}
	later := &wait{quota: waiters, kept: keeps(cmd)}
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
