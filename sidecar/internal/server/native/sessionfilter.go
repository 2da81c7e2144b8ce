package native

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const maxLabelLen = 255

// shortenLabel replaces a long label with its hash. Labels come from session data, so rejecting one
// would lose a write, and truncating it could give two users the same label.
func shortenLabel(label []byte) []byte {
	if len(label) <= maxLabelLen {
		return label
	}
	return fmt.Appendf(nil, "sha256:%x", sha256.Sum256(label))
}

// sessionFilter converts the filters of a request, except for the ID. An empty filter is an error,
// because ignoring it would select the sessions of other users.
func (c *conn) sessionFilter(req wire.SessionFilter) (command.SessionFilter, error) {
	switch {
	case req.ID != nil && len(req.ID) == 0:
		return command.SessionFilter{}, c.invalidRequest("id must not be empty")
	case req.Label != nil && len(req.Label) == 0:
		return command.SessionFilter{}, c.invalidRequest("label must not be empty")
	}
	filter := command.SessionFilter{User: c.sessions.listedUser, Prefix: req.Prefix, Handle: command.Handle(req.Handle), Label: shortenLabel(req.Label)}
	if req.OwnUser && !c.sessions.caller.Root {
		filter.User = c.sessions.caller.User
	}
	return filter, nil
}

func serverSessions(c *conn, req wire.ServerSessionsRequest) (wire.List[wire.SessionRow], error) {
	filter, err := c.sessionFilter(req.SessionFilter)
	if err != nil {
		return nil, err
	}
	cmd := &command.ListSessions{Header: c.header(nil, req.ID), SessionFilter: filter, Limit: clampLimit(req.Limit)}
	r, err := c.executeListing(cmd, cmd.Limit)
	rows := make(wire.List[wire.SessionRow], len(cmd.Response.Sessions))
	for i, s := range cmd.Response.Sessions {
		rows[i] = locks.DescribeSession(s, r.Now)
	}
	return rows, err
}

// sessionEnd destroys the selected sessions. Running requests can no longer save them.
func sessionEnd(c *conn, req wire.SessionEndRequest) (wire.IntResponse, error) {
	if filtered := req.ID != nil || req.Handle != nil || req.Label != nil; filtered == req.All {
		return 0, c.invalidRequest("pass either all, or at least one of id, handle and label")
	}
	filter, err := c.sessionFilter(req.SessionFilter)
	if err != nil {
		return 0, err
	}
	filter.ExceptID = req.ExceptID
	cmd := &command.EndSessions{Header: c.header(nil, req.ID), SessionFilter: filter}
	var ended int64
	if req.All {
		ended, err = c.endShardByShard(cmd)
	} else {
		_, err = c.execute(cmd)
		ended = cmd.Response.Count
	}
	if ended > 0 {
		c.s.net.Log.Info("sessions ended", "count", ended, "tenant", c.s.cfg.Tenant.Name, "pid", c.clientInfo.PID, "uid", c.peer.uid)
	}
	return wire.IntResponse(ended), err
}

// endShardByShard bounds the number of records that wait for the disk or a quorum at a time.
func (c *conn) endShardByShard(cmd *command.EndSessions) (ended int64, err error) {
	for shard := range command.Shards {
		cmd.ShardFilter = new(command.OneShard(shard))
		command.ResetResponse(cmd) // a failed command may not overwrite the previous count
		_, err := c.execute(cmd)
		ended += cmd.Response.Count
		if err != nil {
			return ended, err
		}
	}
	return ended, nil
}

func sessionForceRelease(c *conn, req wire.SessionForceReleaseRequest) (wire.BoolResponse, error) {
	if (req.ID == nil) == (req.Handle == nil) {
		return false, c.invalidRequest("pass either id or handle")
	}
	released, err := c.forceReleaseSession(req)
	if released {
		c.s.net.Log.Warn("lock released by force", "lock", cmp.Or(command.Handle(req.Handle), command.HandleOf(req.ID)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.clientInfo.PID, "uid", c.peer.uid)
	}
	return wire.BoolResponse(released), err
}

func (c *conn) forceReleaseSession(req wire.SessionForceReleaseRequest) (released bool, err error) {
	if req.ID != nil {
		header, err := c.sessionHeader(req.SessionRef)
		if err != nil {
			return false, err
		}
		r, err := c.executeChecked(&command.SessionForceRelease{Header: header})
		return r.Applied, err
	}
	filter, err := c.sessionFilter(wire.SessionFilter{SessionRef: req.SessionRef, Handle: req.Handle})
	if err != nil {
		return false, err
	}
	cmd := &command.UnlockSession{Header: c.header(nil, nil), SessionFilter: filter}
	_, err = c.execute(cmd)
	return cmd.Response.Count > 0, err
}
