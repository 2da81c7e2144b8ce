package php

import (
	"context"
	"math"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) kvCommand(op store.Op, p *wire.Params) *store.Command {
	return c.command(op, p.Bucket, p.Key)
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
func get(op store.Op) func(*conn, *wire.Params, *wire.Writer) error {
	return func(c *conn, p *wire.Params, w *wire.Writer) error {
		r, err := c.ask(c.kvCommand(op, p))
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

func kvMGet(c *conn, p *wire.Params, w *wire.Writer) error {
	before := len(*w.Out)
	w.List(len(p.Keys))
	for i, key := range p.Keys {
		cmd := c.command(store.OpGet, p.Bucket, key)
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

func kvSet(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := onlyIf(c.kvCommand(store.OpSet, p), p.IfEq)
	switch {
	case p.NX && p.XX, (p.NX || p.XX) && p.IfEq != nil:
		return c.misused("give at most one of nx, xx and ifeq")
	case p.KeepTTL && p.TTL > 0:
		return c.misused("give at most one of ttl_ms and keepttl")
	case p.NX:
		cmd.If = store.IfAbsent
	case p.XX:
		cmd.If = store.IfPresent
	}
	cmd.Value, cmd.TTL, cmd.KeepTTL, cmd.WantOld = p.Value, p.TTL, p.KeepTTL, p.Get
	r, err := c.ask(cmd)
	if !p.Get {
		w.Bool(r.Done)
		return err
	}
	w.List(2)
	w.Bool(r.Done)
	writeFound(w, &r)
	return err
}

func kvSetNX(c *conn, p *wire.Params, w *wire.Writer) error {
	p.NX = true
	return kvSet(c, p, w)
}

// count returns the handler of a method that runs a command for each key of the request, and
// answers how many keys were found or changed.
func count(op store.Op) func(*conn, *wire.Params, *wire.Writer) error {
	return func(c *conn, p *wire.Params, w *wire.Writer) error {
		keys, n := p.Keys, 0
		if p.Key != nil {
			keys = append(keys, p.Key)
		}
		if len(keys) == 0 {
			return c.misused("a key is needed")
		}
		for i, key := range keys {
			r, err := c.oneOf(i, c.command(op, p.Bucket, key))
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

// change returns the handler of a method that runs one command and answers whether it changed
// something. If the method has a value, the key must have it.
func change(op store.Op) func(*conn, *wire.Params, *wire.Writer) error {
	return func(c *conn, p *wire.Params, w *wire.Writer) error {
		cmd := onlyIf(c.kvCommand(op, p), p.Value)
		cmd.Token, cmd.TTL = p.Token, p.TTL
		r, err := c.ask(cmd)
		w.Bool(r.Done)
		return err
	}
}

// kvExpire sets an expiry time, also for kv.expire_if_eq. If ttl_ms is 0 or less, it changes
// nothing and answers false.
func kvExpire(c *conn, p *wire.Params, w *wire.Writer) error {
	if p.TTL <= 0 {
		w.Bool(false)
		return nil
	}
	return expire(c, p, w)
}

// expire sets the expiry time of a key, or removes it if ttl_ms was not sent.
var expire = change(store.OpExpire)

func kvTTL(c *conn, p *wire.Params, w *wire.Writer) error {
	r, err := c.ask(c.kvCommand(store.OpTTL, p))
	if !r.Found {
		r.N = -2
	}
	w.Int(r.N)
	return err
}

func kvIncrBy(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.kvCommand(store.OpIncr, p)
	switch string(p.Missing) {
	case "", "create":
	case "fail":
		cmd.If = store.IfPresent
	default:
		return c.misused("missing is %q; it can be create or fail", p.Missing)
	}
	cmd.Delta, cmd.TTL = p.Delta, p.TTL
	if floor := p.Floor; floor != math.MinInt64 {
		cmd.Floor = &floor
	}
	r, err := c.ask(cmd)
	if !r.Found {
		w.Nil()
		return err
	}
	w.Int(r.N)
	return err
}

func kvAppend(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.kvCommand(store.OpAppend, p)
	cmd.Value, cmd.Limit = p.Value, c.s.cfg.MaxFrame
	r, err := c.ask(cmd)
	if r.Reason == store.TooLong {
		err = wire.TooLargeError("the value", int(r.N), cmd.Limit)
	}
	w.Int(r.N)
	return err
}

func kvStrlen(c *conn, p *wire.Params, w *wire.Writer) error {
	r, err := c.ask(c.kvCommand(store.OpStrlen, p))
	w.Int(r.N)
	return err
}

// The number of keys in one answer to a scan: the default and the maximum.
const (
	scanCount    = 1_000
	maxScanCount = 10_000
)

func kvScan(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.command(store.OpScan, p.Bucket, nil)
	cmd.Match, cmd.Cursor, cmd.Limit = p.StartsWith, uint64(p.Cursor), limited(p.Count, scanCount, maxScanCount)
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

func kvWait(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, known, timeout := own(c.kvCommand(store.OpVersion, p)), uint64(p.Version), locks.Milliseconds(p.Timeout)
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
