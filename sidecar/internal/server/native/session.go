package native

import (
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// authorizeSessions sets the connection's session access from its peer credentials.
func (c *conn) authorizeSessions(actAs string) error {
	if c.peer.uid == unknownUID {
		return newError(wire.Refused, "uid", "the kernel did not report the client's user")
	}
	credentials := c.credentials()
	credentials.ActAs = actAs
	access, err := session.Authorize(credentials, c.s.cfg.UserAliases)
	if errors.Is(err, session.ErrNotPrivileged) {
		return c.requirePrivileged("access the sessions of user " + actAs)
	}
	if err != nil {
		return err
	}
	c.sessions = access
	return nil
}

func (c *conn) sessionHeader(ref wire.SessionRef) (command.Header, error) {
	if !wire.IsSessionID(ref.ID) {
		return command.Header{}, newError(wire.Refused, wire.ReasonInvalidID, "the session ID must consist of 1 to 256 characters from [A-Za-z0-9,-]")
	}
	header := c.header(ref.Prefix, ref.ID)
	if command.IsReservedPrefix(header.Keyspace.Bucket) {
		return command.Header{}, c.invalidRequest("prefix %.40q is reserved", header.Keyspace.Bucket)
	}
	header.Caller = c.sessions.Caller()
	return header, nil
}

// openSessionHeader is like sessionHeader, but follows a waiter to its temporary copy.
func (c *conn) openSessionHeader(ref wire.OpenSessionRef) (command.Header, error) {
	header, err := c.sessionHeader(ref.SessionRef)
	if ref.Copy != 0 {
		header.Keyspace = header.Keyspace.ForCopies(uint64(ref.Copy))
	}
	return header, err
}

func sessionOpen(c *conn, req wire.SessionOpenRequest) (wire.SessionOpenResponse, error) {
	header, err := c.openSessionHeader(req.OpenSessionRef)
	if err != nil {
		return wire.SessionOpenResponse{}, err
	}
	readIfBusy := string(req.Policy) == "unlocked" || string(req.Policy) == "readonly"
	if !readIfBusy && len(req.Policy) > 0 && string(req.Policy) != "fail" {
		return wire.SessionOpenResponse{}, c.invalidRequest("policy is %q; it must be fail, unlocked or readonly", req.Policy)
	}
	if req.ReadOnly && len(req.Token) > 0 {
		return wire.SessionOpenResponse{}, c.invalidRequest("read_only and token are mutually exclusive")
	}
	c.predecessor.countOpen()
	c.lockRequest.Framework = contention.ParseFramework(req.Framework)
	cmd := &c.reused.open
	*cmd = command.SessionOpen{
		Header:       header,
		Claim:        command.Claim{Token: req.Token, Lease: locks.Milliseconds(req.LeaseMillis), Client: c.clientInfoFor(req.Route)},
		ReadIfBusy:   readIfBusy,
		WritesIfBusy: string(req.Policy) == "unlocked",
		SameRequest:  req.SameRequest,
		ReadOnly:     req.ReadOnly,
		Wait:         locks.Milliseconds(req.WaitMillis),
	}
	client := cmd.Client
	id := string(req.ID)
	return acquireOrWait(c, cmd, req.WaitMillis, func(res acquireResult) (wire.SessionOpenResponse, error) {
		if res.Status != command.Busy {
			return openResponse(&res), nil
		}
		if res.waited == 0 {
			// In a migration's trial, every overlap ends here. Logging them would use up the rate
			// limit that real timeouts need.
			c.s.locker.RecordDenial(res.cmd)
		} else {
			c.logBusy(id, client, res)
		}
		if !readIfBusy {
			return wire.SessionOpenResponse{}, busyError(&res)
		}
		return openResponse(&res), nil
	})
}

func openResponse(res *acquireResult) wire.SessionOpenResponse {
	opened := command.ResponseOf[command.SessionOpenResponse](res.cmd)
	resp := wire.SessionOpenResponse{
		Data:         opened.Value,
		Found:        res.Found,
		FencingToken: opened.FencingToken,
		Locked:       opened.Locked,
		WaitedMillis: (res.waited + time.Millisecond - 1).Milliseconds(), // 0 only without a wait
		TimedOut:     res.Status == command.Busy,
		BlockedBy:    res.blockedBy,
		Revision:     opened.Revision,
		Label:        opened.Label,
		Ended:        opened.Ended,
		Copy:         res.cmd.Head().Keyspace.Namespace().Copy,
	}
	if opened.Holder != nil {
		resp.Holder = new(locks.DescribeHolder(opened.Holder, res.Now))
	}
	return resp
}

// logBusy logs a timed-out wait for a session lock, identifying both the waiter and the holder.
func (c *conn) logBusy(id string, client *command.ClientInfo, res acquireResult) {
	attrs := []any{
		"session", command.HandleOf(id), "tenant", c.s.cfg.Tenant.Name, "pid", client.PID, "route", client.Route,
		"waited", res.waited.Round(time.Millisecond).String(), "waiters", res.waiters,
	}
	if holder := res.cmd.LockGrant().Holder; holder != nil {
		attrs = append(attrs, "holder_pid", holder.Client.PID, "holder_route", holder.Client.Route)
	}
	if res.blockedBy != "" {
		attrs = append(attrs, "blocked_by", res.blockedBy)
	}
	c.s.net.Log.Warn("session lock wait timed out", attrs...)
}

func sessionRelease(c *conn, req wire.SessionLockRequest) (wire.BoolResponse, error) {
	return c.runSessionOp(&command.SessionRelease{Token: req.Token}, req.OpenSessionRef)
}

func sessionDestroy(c *conn, req wire.SessionDestroyRequest) (wire.BoolResponse, error) {
	header, err := c.sessionHeader(req.SessionRef)
	if err != nil {
		return false, err
	}
	c.client.RecordChange(&command.SessionDestroy{Header: header}, req.Token, c.clientInfo)
	found, err := session.Destroy(c.executeChecked, header, req.Token, uint64(req.Copy))
	if found {
		c.predecessor = predecessor{handle: command.HandleOf(req.ID)}
	}
	return wire.BoolResponse(found), err
}

func sessionExists(c *conn, req wire.SessionRef) (wire.BoolResponse, error) {
	return c.runSessionOp(&command.SessionExists{}, wire.OpenSessionRef{SessionRef: req})
}

// runSessionOp executes cmd and responds with whether it found or changed the session.
func (c *conn) runSessionOp(cmd command.Command, ref wire.OpenSessionRef) (wire.BoolResponse, error) {
	header, err := c.openSessionHeader(ref)
	if err != nil {
		return false, err
	}
	*cmd.Head() = header
	r, err := c.executeChecked(cmd)
	return wire.BoolResponse(r.Applied || r.Found), err
}
