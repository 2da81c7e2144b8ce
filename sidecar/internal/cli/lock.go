package cli

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newLock() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "lock",
		Short:   "Run a command under a lock",
		Example: "  coatcheck lock run nightly -- /usr/local/bin/nightly",
		RunE:    runGroup,
	}
	cmd.AddCommand(newLockRun())
	return cmd
}

// boundLock is a lock bound to a dedicated connection, so the daemon releases it when this process
// and its heirs have exited.
type boundLock struct {
	remote
	bucket string
	name   string
	token  string
	shared bool
	slots  int // maximum number of holders; 0 if unlimited
	lease  time.Duration
	route  string // identifies the holder in listings

	client       *client.Client
	liveness     client.Liveness
	fencingToken uint64
	leaseStart   time.Time // when the last successful acquire or renew was sent
}

// newToken returns a random 128-bit lock token.
func newToken() string {
	var b [16]byte
	rand.Read(b[:]) // never returns an error
	return hex.EncodeToString(b[:])
}

// baseParams returns the parameters that identify the lock and its holder.
func (l *boundLock) baseParams() wire.Pairs {
	return wire.Pairs{pair("name", l.name), pair("bucket", l.bucket), pair("token", l.token)}
}

// acquire blocks for up to wait until the lock is granted, retrying across daemon restarts and
// crashes. The caller must call close, even after an error.
func (l *boundLock) acquire(ctx context.Context, wait time.Duration) error {
	deadline := time.Now().Add(wait)
	var lastRestart time.Time // time of the last "starting" or "stopping" error
	for {
		err := l.dialAndAcquire(ctx, max(0, time.Until(deadline)))
		if isRestarting(err) {
			lastRestart = time.Now()
		}
		e, ok := errors.AsType[*exitError](err)
		// An unknown outcome is safe to retry, because the same token gets the same grant.
		isTransient := ok && (e.code == exitUnreachable || e.code == exitUnknown)
		// Without a first connection, the path of the socket may be wrong.
		isWaiting := l.client != nil && time.Now().Before(deadline)
		hasTimeLeft := isWaiting || time.Since(lastRestart) <= l.timeout
		if !isTransient || !hasTimeLeft {
			return err
		}
		select {
		case <-time.After(reconnectInterval):
		case <-ctx.Done():
			return err
		}
	}
}

// isRestarting reports whether err indicates that the daemon is starting or shutting down.
func isRestarting(err error) bool {
	return hasReason(err, wire.ReasonStarting) || hasReason(err, wire.ReasonStopping)
}

// dial connects as the lock's holder.
func (l *boundLock) dial(ctx context.Context) (*client.Client, error) {
	return l.dialWith(ctx, func(ctx context.Context, path, name string) (*client.Client, error) {
		return l.liveness.Dial(ctx, path, name, wire.LockRunSAPI)
	})
}

// dialAndAcquire makes one acquisition attempt on a new connection.
func (l *boundLock) dialAndAcquire(ctx context.Context, wait time.Duration) error {
	c, err := l.dial(ctx)
	if err != nil {
		return err
	}
	l.close()
	l.client = c
	return wrapAcquireError(l.name, l.sendAcquire(ctx, wait))
}

// sendAcquire makes one acquisition attempt on the current connection.
func (l *boundLock) sendAcquire(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait+l.timeout)
	defer cancel()
	sentAt := time.Now()
	params := append(l.baseParams(),
		pair("bound", true), pair("shared", l.shared), pair("lease_ms", l.lease.Milliseconds()),
		pair("wait_ms", wait.Milliseconds()), pair("route", l.route))
	if l.slots > 0 {
		params = append(params, pair("slots", l.slots))
	}
	var grant wire.LockAcquireResponse
	if err := l.client.CallInto(ctx, "lock.acquire", params, &grant); err != nil {
		return err
	}
	l.fencingToken = grant.FencingToken
	waited := time.Duration(grant.WaitedMillis) * time.Millisecond
	l.leaseStart = sentAt.Add(waited) // the lease starts at the grant
	return nil
}

// wrapAcquireError is like wrapCallError, but describes the holder of a busy lock.
func wrapAcquireError(lock string, err error) error {
	e, responded := errors.AsType[*wire.Error](err)
	if !responded || e.Code != wire.Busy {
		return wrapCallError(err)
	}
	description := "held by another client"
	for _, d := range e.Details {
		if holder, ok := d.Value.(map[string]any); ok && d.Key == "holder" {
			r := row(holder)
			description = fmt.Sprintf("held by PID %d (%s %s) for %s", r.getInt("pid"),
				formatName(r.getString("sapi")), formatName(r.getString("route")), display.FormatMillis(r.getInt("held_ms")))
		}
	}
	return &exitError{exitBusy, fmt.Errorf("lock %s is busy: %s", display.QuoteIfNeeded(lock), description)}
}

// maxRenewInterval bounds how long a revoked lock goes unnoticed.
const maxRenewInterval = time.Second

// errNotHeld is returned when this process has lost the lock.
var errNotHeld = errors.New("it was revoked or its lease expired")

// keepAlive renews the lease until ctx is canceled, and returns an error if the lock is lost. The
// daemon also renews bound locks; explicit renewal is how the client detects a loss.
func (l *boundLock) keepAlive(ctx context.Context) error {
	for ctx.Err() == nil {
		err := l.client.Idle(ctx, min(l.lease/3, maxRenewInterval))
		if err == nil && ctx.Err() == nil {
			err = l.renew(ctx)
		}
		if _, responded := errors.AsType[*wire.Error](err); err != nil && !responded && !errors.Is(err, errNotHeld) {
			err = l.reconnect(ctx, err)
		}
		lost := errors.Is(err, errNotHeld) || err != nil && time.Since(l.leaseStart) >= l.lease
		if lost && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// renew extends the lease. It times out when the current lease expires, since another client may
// hold the lock from then on.
func (l *boundLock) renew(ctx context.Context) error {
	sentAt := time.Now()
	ctx, cancel := context.WithDeadline(ctx, l.leaseStart.Add(l.lease))
	defer cancel()
	_, err := l.client.Call(ctx, "lock.renew", append(l.baseParams(), pair("lease_ms", l.lease.Milliseconds())))
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.Refused {
		return errNotHeld
	}
	if err == nil {
		l.leaseStart = sentAt
	}
	return err
}

const reconnectInterval = 100 * time.Millisecond

// reconnect retries until it has reattached to the lock after a connection failure. If the lease
// expires first, it returns cause.
func (l *boundLock) reconnect(ctx context.Context, cause error) error {
	l.client.Close()
	ctx, cancel := context.WithDeadline(ctx, l.leaseStart.Add(l.lease))
	defer cancel()
	retry := time.NewTicker(reconnectInterval)
	defer retry.Stop()
	for {
		if err := l.reattach(ctx); err == nil || errors.Is(err, errNotHeld) {
			return err
		}
		select {
		case <-ctx.Done():
			return cause
		case <-retry.C:
		}
	}
}

// reattach reacquires the lock with the same token. A different fencing token means that the lock
// was not held continuously.
func (l *boundLock) reattach(ctx context.Context) error {
	c, err := l.dial(ctx)
	if err != nil {
		return err
	}
	l.client.Close()
	l.client = c
	fencingToken := l.fencingToken
	err = l.sendAcquire(ctx, 0)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.Busy || err == nil && l.fencingToken != fencingToken {
		return errNotHeld
	}
	return err
}

// release releases the lock and reports whether it was still held. A failed request does not count
// as a loss, because closing the connection also releases the lock.
func (l *boundLock) release(ctx context.Context) (held bool) {
	result, err := l.call(ctx, l.client, "lock.release", l.baseParams())
	held, _ = result.(bool)
	return held || err != nil
}

func (l *boundLock) close() {
	if l.client != nil {
		l.client.Close()
	}
}
