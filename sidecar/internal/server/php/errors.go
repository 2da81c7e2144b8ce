package php

import (
	"errors"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// failure returns an error for the client. Its details are the reason, and keys and values in turn.
func failure(code wire.Code, reason, message string, details ...any) *wire.Error {
	return &wire.Error{Code: code, Message: message, Details: append(wire.Fields("reason", reason), wire.Fields(details...)...)}
}

// failures has the code and the reason for each error of other packages. The first row that fits
// counts.
var failures = []struct {
	err    error
	code   wire.Code
	reason string // empty: none
}{
	{wire.ErrMalformed, wire.Protocol, ""},
	{locks.ErrStopping, wire.Unavailable, "stopping"}, // the client should ask the next daemon
	{locks.ErrClosed, wire.Unavailable, "stopping"},
	{ErrStarting, wire.Unavailable, "starting"},
	{errHeld, wire.Unavailable, "starting"},
	{server.ErrInputBufferFull, wire.Unavailable, tenant.ReasonInputBuffer.String()},
	{tenant.ErrNoMemory, wire.Unavailable, tenant.ReasonOutputBuffer.String()},
	{command.ErrReadOnly, wire.Unavailable, "journal_unwritable"},
	{command.ErrUnavailable, wire.Unavailable, ""},
	{command.ErrIncompatible, wire.Refused, "incompatible_version"},
	{command.ErrCrossGroup, wire.Refused, "cross_group"},
	{command.ErrNotDurable, wire.Unreachable, "not_persisted"},
	{command.ErrOutcomeUnknown, wire.Unreachable, ""},
}

func asError(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	for _, f := range failures {
		if !errors.Is(err, f.err) {
			continue
		}
		if f.reason == "" {
			return &wire.Error{Code: f.code, Message: err.Error()}
		}
		return failure(f.code, f.reason, err.Error())
	}
	return &wire.Error{Code: wire.Internal, Message: err.Error()}
}

func (c *conn) misused(format string, args ...any) *wire.Error {
	return &wire.Error{Code: wire.Protocol, Message: c.req.Method.String() + ": " + fmt.Sprintf(format, args...)}
}

// refusals has the message for each reason why the store refuses a command.
var refusals = map[command.Reason]string{
	command.Superseded: "the lock was granted to another request since",
	command.Destroyed:  "the session was destroyed after it was read",
	command.Forgotten:  "the lock ended so long ago that the daemon cannot know whether another request got it",
	command.NotHolder:  "this token does not hold the lock",
	command.Conflict:   "another request changed the session after it was read",
	command.NotInteger: "the value is not a 64-bit integer",
	command.Overflow:   "the result does not fit in 64 bits",
	command.TooLong:    "the value would be too long",
	command.WrongType:  "the key holds a hash",
	command.NotFloat:   "the value is not a number",
	command.NotFinite:  "the result would not be a finite number",
	command.Full:       "memory is full and nothing more can be evicted",
}

func refusal(r *command.Result) *wire.Error {
	if r.Reason != command.Full {
		return failure(wire.Refused, r.Reason.String(), refusals[r.Reason])
	}
	setting := "memory.limit"
	if r.Memory.PerTenant {
		setting = "the tenant's memory_limit, or memory.tenant_limit"
	}
	return failure(wire.Refused, r.Reason.String(),
		fmt.Sprintf("%s: %d bytes are needed, %d of %d are in use (%s)", refusals[r.Reason], r.RequiredBytes, r.Memory.Bytes, r.Memory.Limit, setting),
		"needed", r.RequiredBytes, "used", r.Memory.Bytes, "limit", r.Memory.Limit)
}

// overLimit returns the error for something above a limit, with the setting that has the limit.
func overLimit(code wire.Code, why tenant.Reason, message string, limit int64, setting string) *wire.Error {
	return failure(code, why.String(), message, "limit", limit, "setting", setting)
}

func (c *conn) tooFast(err error) error {
	e, ok := errors.AsType[*tenant.RateLimitError](err)
	if !ok {
		return err
	}
	c.Warn("request refused: the tenant sends too many", "tenant", c.s.cfg.Tenant.Name, "limit", e.Limit)
	refused := overLimit(wire.Refused, tenant.ReasonRate, e.Error(), int64(e.Limit), e.Setting)
	refused.Details = append(refused.Details, wire.Fields("retry_after_ms", e.RetryAfterMillis())...)
	return refused
}

func (c *conn) tooManyWait() *wire.Error {
	t := c.s.cfg.Tenant
	limit, setting := t.Waiters.Limit(), t.Setting("waiters")
	c.ReportRejection(t, tenant.ReasonWaiters, "wait refused: too many requests of the tenant wait", "limit", limit)
	return overLimit(wire.Refused, tenant.ReasonWaiters,
		fmt.Sprintf("%d requests of tenant %s wait already, which is the limit (%s)", limit, t.Name, setting), limit, setting)
}

func busy(o *outcome) *wire.Error {
	holder := o.cmd.LockGrant().Holder
	message := "another holds the lock"
	if holder == nil { // released, and not yet granted to the next waiter
		message = "the lock is about to be granted to the first waiting request"
	}
	if o.waited > 0 {
		message += fmt.Sprintf(", after %v of waiting", o.waited.Round(time.Millisecond))
	}
	e := failure(wire.Busy, "wait_timeout", message,
		"waited_ms", o.waited.Milliseconds(), "waiters", o.waiters)
	if holder != nil {
		e.Details = append(e.Details, wire.Fields("holder", locks.Holder(holder, o.Now))...)
	}
	return e
}
