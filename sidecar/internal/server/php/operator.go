package php

import (
	"context"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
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

// list runs a command that lists locks or sessions. If wanted is 0, the default limit applies.
func (c *conn) list(cmd *store.Command, wanted int64) (store.Result, error) {
	cmd.Limit = limited(wanted, listed, maxListed)
	if err := c.memory.take(int64(cmd.Limit) * rowCost); err != nil {
		return store.Result{}, err
	}
	r, err := c.do(cmd)
	if err == nil {
		err = c.memory.take(r.N * rowCost) // the last lock may have many holders
	}
	if err != nil {
		return store.Result{}, err
	}
	return r, nil
}

func serverLocks(c *conn, req wire.ServerLocksRequest, w *wire.Writer) error {
	r, err := c.list(c.command(store.OpListHeld, nil, nil), req.Limit)
	w.List(len(r.Locks))
	for _, l := range r.Locks {
		_, waiters := c.s.locker.Queue(&l, 0)
		row := append(locks.Lock(l, r.Now), wire.Pair{Key: "waiters", Value: waiters})
		w.Pairs(row)
	}
	return err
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
