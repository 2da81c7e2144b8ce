package php

import (
	"context"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// The number of locks or sessions in one answer: the default and the maximum.
const (
	listed    = 1_000
	maxListed = 10_000
)

// rowCost is an estimate of the memory that one row of a list uses until it is sent.
const rowCost = 2 << 10

// limited returns how many entries a request gets that wants so many, or 0 for the default.
func limited(wanted int64, normal, most int) int {
	if wanted == 0 {
		return normal
	}
	return int(min(wanted, int64(most)))
}

// list reserves memory for limit rows and executes a listing.
func (c *conn) list(cmd command.Command, limit int) (command.Result, error) {
	if err := c.memory.take(int64(limit) * rowCost); err != nil {
		return command.Result{}, err
	}
	return c.do(cmd)
}

// listLocks is like list, and also accounts for the holders of the last lock beyond the limit.
func (c *conn) listLocks(cmd command.Returning[command.LocksResponse], limit int) (command.Result, error) {
	r, err := c.list(cmd, limit)
	if err != nil {
		return r, err
	}
	rows := 0
	for _, lock := range cmd.TypedResponse().Locks {
		rows += len(lock.Holds)
	}
	return r, c.memory.take(int64(rows) * rowCost)
}

func serverLocks(c *conn, req wire.ServerLocksRequest, w *wire.Writer) error {
	cmd := &command.ListHeldLocks{
		Header:        c.header(nil, nil),
		SessionFilter: command.SessionFilter{User: c.sessions.listedUser},
		Limit:         limited(req.Limit, listed, maxListed),
	}
	r, err := c.listLocks(cmd, cmd.Limit)
	if err != nil {
		return err
	}
	w.List(len(cmd.Response.Locks))
	for _, l := range cmd.Response.Locks {
		_, waiters := c.s.locker.Queue(&l, 0)
		row := append(locks.Lock(l, r.Now), wire.Pair{Key: "waiters", Value: waiters})
		w.Pairs(row)
	}
	return nil
}

// overview answers with the data of the status page. It shows all tenants, so only operators get
// it.
func overview(c *conn, _ wire.EmptyRequest, _ *wire.Writer) error {
	if err := c.mustOperate("see all tenants"); err != nil {
		return err
	}
	return c.answerLater(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		text, err := c.s.cfg.Overview(ctx)
		w.Text(string(text))
		return err
	}})
}
