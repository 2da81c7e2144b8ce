package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newLock() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "lock",
		Short:   "Run a command under a lock",
		Example: "  coatcheck lock run nightly -- /usr/local/bin/nightly",
		Args:    cobra.NoArgs,
		RunE:    help,
	}
	cmd.AddCommand(newLockRun())
	return cmd
}

// hold is a lock with its own connection. If this process dies, the connection closes and the
// daemon releases the lock.
type hold struct {
	asker
	bucket string
	name   string
	token  string
	shared bool
	slots  int // of a shared lock; 0: no limit
	lease  time.Duration
	script string // the command that runs, shown as the holder

	client   *client.Client
	presence client.Presence
	fence    uint64
	sure     time.Time // the lock is ours for at least one lease from this time
}

// newToken returns a random token that cannot be guessed and was never used before.
func newToken() string {
	var b [16]byte
	rand.Read(b[:]) // it never fails
	return hex.EncodeToString(b[:])
}

// named returns the parameters that every call about the lock has.
func (h *hold) named() wire.Pairs {
	return wire.Pairs{pair("name", h.name), pair("bucket", h.bucket), pair("token", h.token)}
}

// acquire connects and takes the lock. It waits for the lock for at most wait. If the daemon
// restarts in the meantime, acquire asks again. The caller must close the hold.
func (h *hold) acquire(ctx context.Context, wait time.Duration) error {
	end := time.Now().Add(wait)
	var restart time.Time // when the daemon last said that it restarts; zero: it did not
	for {
		err := h.connectAndAttempt(ctx, max(0, time.Until(end)))
		if restarts(err) {
			restart = time.Now()
		}
		e, failed := errors.AsType[*exitError](err)
		if !failed || e.code != exitUnreachable || time.Since(restart) > h.timeout {
			return err
		}
		select {
		case <-time.After(retryAfter):
		case <-ctx.Done():
			return err
		}
	}
}

// restarts reports whether the daemon said that it starts or stops.
func restarts(err error) bool {
	e, answered := errors.AsType[*wire.Error](err)
	return answered && slices.ContainsFunc(e.Details, func(d wire.Pair) bool {
		return d.Key == "reason" && (d.Value == "starting" || d.Value == "stopping")
	})
}

// dial connects as the lock's holder.
func (h *hold) dial(ctx context.Context) (*client.Client, error) {
	return h.dialBy(ctx, h.presence.Dial)
}

// connectAndAttempt asks for the lock once, over a new connection.
func (h *hold) connectAndAttempt(ctx context.Context, wait time.Duration) error {
	c, err := h.dial(ctx)
	if err != nil {
		return err
	}
	h.close()
	h.client = c
	return explainBusy(h.name, h.attempt(ctx, wait))
}

// attempt asks for the lock once.
func (h *hold) attempt(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait+h.timeout)
	defer cancel()
	asked := time.Now()
	params := append(h.named(),
		pair("bound", true), pair("shared", h.shared), pair("lease_ms", h.lease.Milliseconds()),
		pair("wait_ms", wait.Milliseconds()), pair("script", h.script))
	if h.slots > 0 {
		params = append(params, pair("slots", h.slots))
	}
	answer, err := h.client.Call(ctx, "lock.acquire", params)
	if err != nil {
		return err
	}
	granted, _ := answer.(map[string]any)
	h.fence, h.sure = uint64(row(granted).number("fence")), asked
	return nil
}

// explainBusy turns the error for a busy lock into one that names the holder.
func explainBusy(lock string, err error) error {
	e, answered := errors.AsType[*wire.Error](err)
	if !answered || e.Code != wire.Busy {
		return unanswered(err)
	}
	by := "another client holds it"
	for _, d := range e.Details {
		if holder, ok := d.Value.(map[string]any); ok && d.Key == "holder" {
			r := row(holder)
			by = fmt.Sprintf("process %d (%s %s) has held it for %s", r.number("pid"),
				shownOrDash(r.text("sapi")), shownOrDash(r.text("script")), duration(r.number("held_ms")))
		}
	}
	return &exitError{exitTaken, fmt.Errorf("lock %s is taken: %s", shown(lock), by)}
}

// maxCheck is the longest time between two checks that the lock is still held.
const maxCheck = time.Second

// errNotHeld is returned when this process has lost the lock.
var errNotHeld = errors.New("an operator released it, or its lease ended")

// keep renews the lock until ctx ends or the lock is lost. It renews after each third of the lease,
// and at least every second. The daemon renews the lock too while the connection is open, but only
// for lock.max_hold.
func (h *hold) keep(ctx context.Context) error {
	for ctx.Err() == nil {
		err := h.client.Idle(ctx, min(h.lease/3, maxCheck))
		if err == nil && ctx.Err() == nil {
			err = h.renew(ctx)
		}
		if _, answered := errors.AsType[*wire.Error](err); err != nil && !answered && !errors.Is(err, errNotHeld) {
			err = h.resume(ctx, err)
		}
		lost := errors.Is(err, errNotHeld) || err != nil && time.Since(h.sure) >= h.lease
		if lost && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// renew extends the lease. It waits for the answer only until the lease ends, because after that
// another client may have the lock.
func (h *hold) renew(ctx context.Context) error {
	asked := time.Now()
	ctx, cancel := context.WithDeadline(ctx, h.sure.Add(h.lease))
	defer cancel()
	_, err := h.client.Call(ctx, "lock.renew", append(h.named(), pair("lease_ms", h.lease.Milliseconds())))
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.Refused {
		return errNotHeld
	}
	if err == nil {
		h.sure = asked
	}
	return err
}

// retryAfter is the pause between two tries to reach a daemon that restarts.
const retryAfter = 100 * time.Millisecond

// resume reconnects after a restart of the daemon and takes over the lock, which the daemon has
// stored. It tries until the lease ends, and then returns the error why.
func (h *hold) resume(ctx context.Context, why error) error {
	h.client.Close()
	ctx, cancel := context.WithDeadline(ctx, h.sure.Add(h.lease))
	defer cancel()
	retry := time.NewTicker(retryAfter)
	defer retry.Stop()
	for {
		if err := h.reattach(ctx); err == nil || errors.Is(err, errNotHeld) {
			return err
		}
		select {
		case <-ctx.Done():
			return why
		case <-retry.C:
		}
	}
}

// reattach asks for the lock with the same token. If the answer has another fence, the lock was
// free in between.
func (h *hold) reattach(ctx context.Context) error {
	c, err := h.dial(ctx)
	if err != nil {
		return err
	}
	h.client.Close()
	h.client = c
	fence := h.fence
	err = h.attempt(ctx, 0)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.Busy || err == nil && h.fence != fence {
		return errNotHeld
	}
	return err
}

// release releases the lock and reports whether it was still held. If the daemon does not answer,
// closing the connection also releases the lock.
func (h *hold) release(ctx context.Context) (held bool) {
	answer, err := h.call(ctx, h.client, "lock.release", h.named())
	held, _ = answer.(bool)
	return held || err != nil
}

// close closes the connection, if there is one.
func (h *hold) close() {
	if h.client != nil {
		h.client.Close()
	}
}
