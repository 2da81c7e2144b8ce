package php

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	// maxCopyAttempts bounds how often a regeneration restarts because of concurrent writes.
	maxCopyAttempts = 32
	// A regeneration may exceed the memory limit by 1/memoryReserveDivisor, because it needs a
	// second copy of the session for a moment and logins and logouts depend on it.
	memoryReserveDivisor = 16

	barrierLease        = 5 * time.Second
	barrierTimeout      = 3 * time.Second // below the default timeout of the PHP clients
	barrierPollInterval = 2 * time.Millisecond
)

// regeneration moves a session to a new ID. The two IDs may have different leaders, so it copies
// the session first and then replaces the old ID with a fenced compare-and-swap. The new ID is not
// known to anyone but the client until the replacement has succeeded, which makes the sequence
// atomic for applications. Every step is idempotent. See docs/decisions/session-regeneration.md.
type regeneration struct {
	conn    *conn
	read    *store.Command // reads the old ID
	open    *store.Command // locks the new ID
	write   *store.Command // writes the copy
	replace *store.Command // replaces the old ID

	clientRevision uint64
	startsEmpty    bool // the client has cleared its session, so only the label is copied
}

func sessionRegenerate(c *conn, req wire.SessionRegenerateRequest, _ *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionOpen, req.SessionRef, req.Token)
	switch {
	case err != nil:
		return err
	case !wire.IsSessionID(req.NewID) || bytes.Equal(req.NewID, req.ID):
		return failure(wire.Refused, "invalid_id", "new_id must be a valid session ID that differs from id")
	case req.TTLMillis < 1:
		return c.misused("ttl_ms is %d; it must be at least 1", req.TTLMillis)
	}
	old := own(cmd)
	newID := slices.Clone(req.NewID)
	g := regeneration{
		conn: c,
		read: &store.Command{Op: store.OpSessionOpen, Space: old.Space, Key: old.Key, MaxResult: old.MaxResult},
		open: &store.Command{
			Op: store.OpSessionOpen, Space: old.Space, Key: newID, Token: old.Token,
			Lease: req.LeaseMillis, Who: c.who, MaxResult: old.MaxResult,
		},
		write: &store.Command{Op: store.OpSessionCommit, Space: old.Space, Key: newID, Token: old.Token, TTL: req.TTLMillis},
		replace: &store.Command{
			Op: store.OpSessionReplace, Space: old.Space, Key: old.Key, NewKey: newID, Token: old.Token,
			Fence: uint64(req.FencingToken), Write: store.SessionWrite{KeepData: req.KeepOld},
		},
		clientRevision: uint64(req.Revision),
		startsEmpty:    req.Empty,
	}
	return c.answerLater(&wait{run: g.run, kept: 2 * keeps(old)})
}

func (g *regeneration) run(ctx context.Context, w *wire.Writer) error {
	opened, err := g.execute(ctx, g.open)
	if err != nil {
		return err
	}
	if opened.Session.Ended {
		return refusal(&store.Result{Reason: store.Destroyed})
	}
	g.write.Fence = opened.Fence
	revision, err := g.copyAndReplace(ctx, opened.Session.Revision)
	if err != nil {
		// If the new ID already had data, this is a retry and the copy may be the live session.
		if !opened.Found && !errors.Is(err, journal.ErrUnreachable) {
			g.discardCopy(context.WithoutCancel(ctx))
		}
		return err
	}
	w.Map(2)
	w.Field("fence").Uint(opened.Fence)
	w.Field("revision").Uint(revision)
	return nil
}

// copyAndReplace returns the revision for the client's next commit. revision is the current one of
// the new ID.
func (g *regeneration) copyAndReplace(ctx context.Context, revision uint64) (uint64, error) {
	if revision != 0 && len(g.open.Token) == 0 {
		revision = store.StaleRevision // an earlier attempt may have copied a concurrent write
	}
	for attempt := 1; ; attempt++ {
		source, err := g.execute(ctx, g.read)
		if err != nil {
			return 0, err
		}
		if !source.Found && revision == 0 && g.clientRevision != 0 {
			return 0, refusal(&store.Result{Reason: store.Destroyed})
		}
		g.replace.Write.Revision = g.clientRevision
		if source.Found {
			g.replace.Write.Revision = source.Session.Revision
			if revision, err = g.writeCopy(ctx, &source); err != nil {
				return 0, err
			}
			if err := g.conn.awaitEndBarrier(ctx); err != nil {
				return 0, err
			}
		}
		replaced, err := g.execute(ctx, g.replace)
		if replaced.Reason != store.Conflict || attempt == maxCopyAttempts {
			return revision, err
		}
	}
}

func (g *regeneration) writeCopy(ctx context.Context, source *store.Result) (revision uint64, err error) {
	g.write.Label = []byte(source.Label)
	g.write.Write.Mergeable = source.Session.Mergeable
	if !g.startsEmpty {
		g.write.Value = source.Value
	}
	written, err := g.execute(ctx, g.write)
	if !g.startsEmpty && source.Session.Revision != g.clientRevision {
		return store.StaleRevision, err // the client's commit must still see the concurrent write
	}
	return written.Session.Revision, err
}

func (g *regeneration) discardCopy(ctx context.Context) {
	destroy := &store.Command{Op: store.OpSessionDestroy, Space: g.open.Space, Key: g.open.Key, Token: g.open.Token}
	if _, err := g.conn.client.Do(ctx, destroy); err != nil {
		g.conn.s.net.Log.Warn("failed to remove the unused copy of a session; it will expire",
			"session", store.HandleOf(destroy.Key), "error", err)
	}
}

// execute runs one step, using the memory reserve if necessary. A refusal is returned as an error.
func (g *regeneration) execute(ctx context.Context, cmd *store.Command) (store.Result, error) {
	r, err := g.conn.client.Do(ctx, cmd)
	if err == nil && r.Reason == store.Full && r.Stats.Bytes <= r.Stats.Limit+r.Stats.Limit/memoryReserveDivisor {
		cmd.IgnoreLimits = true
		r, err = g.conn.client.Do(ctx, cmd)
	}
	switch {
	case err != nil:
		return r, err
	case r.Status == store.Busy:
		return r, busy(&outcome{Result: r})
	case r.Status == store.Refused:
		return r, refusal(&r)
	}
	return r, nil
}

// endBarrier returns a command on the shared lock that session.end holds while it runs.
//
// session.end visits one shard after another, so on its own it would miss a session that moves
// to a visited shard. A regeneration therefore waits for the current holders after it has
// written the copy. Each session.end then either starts later and finds the copy, or has already
// destroyed the original, which fails the replacement.
func (c *conn) endBarrier(op store.Op) *store.Command {
	space := store.Space{Tenant: c.s.cfg.Tenant.Name, Bucket: "coatcheck:internal"}
	return &store.Command{Op: op, Space: space, Key: []byte("session.end")}
}

// withEndBarrier calls endSessions while holding the barrier.
func (c *conn) withEndBarrier(endSessions func() error) error {
	cmd := c.endBarrier(store.OpLockAcquire)
	cmd.Token = []byte(rand.Text())
	cmd.Lease = barrierLease.Milliseconds()
	cmd.Who = c.who
	cmd.Shared, cmd.Bound, cmd.IgnoreLimits = true, true, true
	if _, err := c.ask(cmd); err != nil {
		return err
	}
	endErr := endSessions()
	cmd.Op = store.OpLockRelease
	released, err := c.ask(cmd)
	switch {
	case endErr != nil:
		return endErr
	case err == nil && !released.Done:
		return failure(wire.Unreachable, "interrupted", "a session that changed its ID may have been missed; retry")
	}
	return err
}

// awaitEndBarrier waits for the session.end requests that are running now, but not for later ones.
func (c *conn) awaitEndBarrier(ctx context.Context) error {
	deadline := time.Now().Add(barrierTimeout)
	var newest uint64
	for {
		r, err := c.client.Do(ctx, c.endBarrier(store.OpLockInfo))
		if err != nil || !r.Found {
			return err
		}
		var fences []uint64
		for _, hold := range r.Locks[0].Holds {
			fences = append(fences, hold.Fence)
		}
		if newest == 0 {
			newest = slices.Max(fences)
		}
		if slices.Min(fences) > newest {
			return nil
		}
		if time.Now().After(deadline) {
			return failure(wire.Unavailable, "ending_sessions", "timed out waiting for a running session.end; retry")
		}
		select {
		case <-time.After(barrierPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
