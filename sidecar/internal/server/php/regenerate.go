package php

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	// maxCopyAttempts bounds how often a regeneration restarts because of concurrent writes.
	maxCopyAttempts = 32
	// A regeneration may exceed the memory limit by 1/memoryReserveDivisor, because it briefly
	// needs a second copy of the session, and logins and logouts depend on it.
	memoryReserveDivisor = 16

	barrierLease        = 5 * time.Second
	barrierTimeout      = 3 * time.Second // below the default timeout of the PHP clients
	barrierPollInterval = 2 * time.Millisecond
)

// regeneration moves a session to a new ID. The two IDs may have different leaders, so it copies
// the session first and then replaces the old ID with a fenced compare-and-swap. Only the client
// knows the new ID until the replacement has succeeded, which makes the sequence atomic for
// applications. Every step is idempotent. See docs/decisions/session-regeneration.md.
type regeneration struct {
	conn    *conn
	read    *command.SessionOpen    // reads the old ID
	open    *command.SessionOpen    // locks the new ID
	write   *command.SessionCommit  // writes the copy
	replace *command.SessionReplace // replaces the old ID

	clientRevision uint64
	startsEmpty    bool // the client has cleared its session, so only the label is copied
}

func sessionRegenerate(c *conn, req wire.SessionRegenerateRequest) (wire.SessionRegenerateResponse, error) {
	source, err := c.sessionHeader(req.SessionRef)
	switch {
	case err != nil:
		return wire.SessionRegenerateResponse{}, err
	case !wire.IsSessionID(req.NewID) || bytes.Equal(req.NewID, req.ID):
		return wire.SessionRegenerateResponse{}, newError(wire.Refused, "invalid_id", "new_id must be a valid session ID that differs from id")
	case req.TTLMillis < 1:
		return wire.SessionRegenerateResponse{}, c.invalidRequest("ttl_ms is %d; it must be at least 1", req.TTLMillis)
	}
	source.Key = slices.Clone(req.ID)
	target := source
	target.Key = slices.Clone(req.NewID)
	token := slices.Clone(req.Token)
	g := regeneration{
		conn: c,
		read: &command.SessionOpen{Header: source, SameRequest: true},
		open: &command.SessionOpen{
			Header:      target,
			Claim:       command.Claim{Token: token, Lease: locks.Milliseconds(req.LeaseMillis), Client: c.clientInfo},
			SameRequest: true,
		},
		write: &command.SessionCommit{Header: target, Guard: command.Guard{Token: token}, TTLMillis: req.TTLMillis},
		replace: &command.SessionReplace{
			Header:   source,
			Guard:    command.Guard{Token: token, FencingToken: uint64(req.FencingToken)},
			NewKey:   target.Key,
			KeepData: req.KeepOld,
		},
		clientRevision: uint64(req.Revision),
		startsEmpty:    req.Empty,
	}
	return deferResponse(c, &wait{retainedBytes: 2 * retainedSize(source.Key, token)}, g.run)
}

func (g *regeneration) run(ctx context.Context) (wire.SessionRegenerateResponse, error) {
	opened, err := g.execute(ctx, g.open)
	if err != nil {
		return wire.SessionRegenerateResponse{}, err
	}
	if g.open.Response.Ended {
		return wire.SessionRegenerateResponse{}, rejectionError(&command.Result{Reason: command.Destroyed})
	}
	g.write.FencingToken = g.open.Response.FencingToken
	revision, err := g.copyAndReplace(ctx, g.open.Response.Revision)
	if err != nil {
		// If the new ID already had data, this is a retry and the copy may be the live session.
		if !opened.Found && !errors.Is(err, command.ErrOutcomeUnknown) {
			g.discardCopy(context.WithoutCancel(ctx))
		}
		return wire.SessionRegenerateResponse{}, err
	}
	return wire.SessionRegenerateResponse{FencingToken: g.open.Response.FencingToken, Revision: revision}, nil
}

// copyAndReplace returns the revision for the client's next commit. revision is the new ID's
// current revision.
func (g *regeneration) copyAndReplace(ctx context.Context, revision uint64) (uint64, error) {
	if revision != 0 && len(g.open.Token) == 0 {
		revision = command.StaleRevision // an earlier attempt may have copied a concurrent write
	}
	for attempt := 1; ; attempt++ {
		source, err := g.execute(ctx, g.read)
		if err != nil {
			return 0, err
		}
		if !source.Found && revision == 0 && g.clientRevision != 0 {
			return 0, rejectionError(&command.Result{Reason: command.Destroyed})
		}
		g.replace.Revision = g.clientRevision
		if source.Found {
			g.replace.Revision = g.read.Response.Revision
			if revision, err = g.writeCopy(ctx, &g.read.Response); err != nil {
				return 0, err
			}
			if err := g.conn.awaitEndBarrier(ctx); err != nil {
				return 0, err
			}
		}
		replaced, err := g.execute(ctx, g.replace)
		if replaced.Reason != command.Conflict || attempt == maxCopyAttempts {
			return revision, err
		}
	}
}

func (g *regeneration) writeCopy(ctx context.Context, source *command.SessionOpenResponse) (revision uint64, err error) {
	g.write.Label = []byte(source.Label)
	g.write.Mergeable = source.Mergeable
	g.write.Establish = source.Established
	if !g.startsEmpty {
		g.write.Value = source.Value
	}
	_, err = g.execute(ctx, g.write)
	if !g.startsEmpty && source.Revision != g.clientRevision {
		return command.StaleRevision, err // the client's commit must still see the concurrent write
	}
	return g.write.Response.Revision, err
}

func (g *regeneration) discardCopy(ctx context.Context) {
	destroy := &command.SessionDestroy{Header: command.ForKey(g.open.Keyspace, g.open.Key), Token: g.open.Token}
	if _, err := g.conn.client.Do(ctx, destroy); err != nil {
		g.conn.s.net.Log.Warn("failed to remove the unused copy of a session; it will expire",
			"session", command.HandleOf(destroy.Key), "error", err)
	}
}

// execute runs one step, using the memory reserve if necessary. A rejection becomes an error.
func (g *regeneration) execute(ctx context.Context, cmd command.Command) (command.Result, error) {
	r, err := g.conn.client.Do(ctx, cmd)
	if err == nil && r.Reason == command.Full && r.Memory.Bytes <= r.Memory.Limit+r.Memory.Limit/memoryReserveDivisor {
		switch cmd := cmd.(type) {
		case *command.SessionOpen:
			cmd.IgnoreLimits = true
		case *command.SessionCommit:
			cmd.IgnoreLimits = true
		}
		r, err = g.conn.client.Do(ctx, cmd)
	}
	switch {
	case err != nil:
		return r, err
	case r.Status == command.Busy:
		return r, busyError(&acquireResult{Result: r, cmd: g.open}) // no other step acquires a lock
	case r.Status == command.Refused:
		return r, rejectionError(&r)
	}
	return r, nil
}

// endBarrier returns the header of the shared lock that session.end holds while it runs.
//
// session.end scans shards sequentially, so without the barrier it would miss a session that moves
// to an already scanned shard. A regeneration therefore waits for the current holders after it has
// written the copy. Each session.end then either starts later and finds the copy, or has already
// destroyed the original, which fails the replacement.
func (c *conn) endBarrier() command.Header {
	keyspace := command.Keyspace{Tenant: c.s.cfg.Tenant.Name, Bucket: "coatcheck:internal"}
	return command.ForKey(keyspace, []byte("session.end"))
}

// withEndBarrier calls endSessions while holding the barrier.
func (c *conn) withEndBarrier(endSessions func() error) error {
	cmd := &command.LockAcquire{
		Header: c.endBarrier(),
		Claim:  command.Claim{Token: []byte(rand.Text()), Lease: barrierLease, Client: c.clientInfo, Bound: true, IgnoreLimits: true},
		Shared: true,
	}
	if _, err := c.executeChecked(cmd); err != nil {
		return err
	}
	endErr := endSessions()
	released, err := c.executeChecked(&command.LockRelease{Header: c.endBarrier(), Token: cmd.Token})
	switch {
	case endErr != nil:
		return endErr
	case err == nil && !released.Applied:
		return newError(wire.Unreachable, "interrupted", "a session that changed its ID may have been missed; retry")
	}
	return err
}

// awaitEndBarrier waits for in-flight session.end requests, but not for later ones.
func (c *conn) awaitEndBarrier(ctx context.Context) error {
	deadline := time.Now().Add(barrierTimeout)
	var newest uint64
	for {
		inspect := &command.LockInspect{Header: c.endBarrier()}
		r, err := c.client.Do(ctx, inspect)
		if err != nil || !r.Found {
			return err
		}
		var fencingTokens []uint64
		for _, hold := range inspect.Response.Lock.Holders {
			fencingTokens = append(fencingTokens, hold.FencingToken)
		}
		if newest == 0 {
			newest = slices.Max(fencingTokens)
		}
		if slices.Min(fencingTokens) > newest {
			return nil
		}
		if time.Now().After(deadline) {
			return newError(wire.Unavailable, "ending_sessions", "timed out waiting for a running session.end; retry")
		}
		select {
		case <-time.After(barrierPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
