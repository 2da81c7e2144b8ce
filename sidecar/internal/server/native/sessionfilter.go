package native

import (
	"cmp"
	"errors"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// sessionFilter converts the filters of a request, except for the ID. An empty filter is an error,
// because ignoring it would select the sessions of other users.
func (c *conn) sessionFilter(req wire.SessionFilter) (command.SessionFilter, error) {
	switch {
	case req.ID != nil && len(req.ID) == 0:
		return command.SessionFilter{}, c.invalidRequest("id must not be empty")
	case req.Label != nil && len(req.Label) == 0:
		return command.SessionFilter{}, c.invalidRequest("label must not be empty")
	case req.Label == nil && len(req.LabelKey) > 0:
		return command.SessionFilter{}, c.invalidRequest("label_key requires label")
	}
	filter := c.sessions.Listable()
	if req.OwnUser {
		filter = c.sessions.Openable()
	}
	filter.Prefix = req.Prefix
	filter.Handle = command.Handle(req.Handle)
	filter.Label = session.ShortenLabel(req.Label)
	return filter, nil
}

func serverSessions(c *conn, req wire.ServerSessionsRequest) (wire.List[wire.SessionRow], error) {
	filter, err := c.sessionFilter(req.SessionFilter)
	if err != nil {
		return nil, err
	}
	if err := c.labelImports(req.SessionFilter, filter); err != nil {
		return nil, err
	}
	cmd := &command.ListSessions{Header: c.header(nil, req.ID), SessionFilter: filter, Limit: clampLimit(req.Limit)}
	r, err := c.executeListing(cmd, cmd.Limit)
	if err == nil && len(cmd.Response.Sessions) == 0 {
		err = c.checkReach(req.SessionFilter, filter)
	}
	rows := make(wire.List[wire.SessionRow], len(cmd.Response.Sessions))
	for i, s := range cmd.Response.Sessions {
		rows[i] = locks.DescribeSession(s, r.Now)
	}
	return rows, err
}

func sessionEnd(c *conn, req wire.SessionEndRequest) (wire.IntResponse, error) {
	if filtered := req.ID != nil || req.Handle != nil || req.Label != nil; filtered == req.All {
		return 0, c.invalidRequest("pass either all, or at least one of id, handle and label")
	}
	filter, err := c.sessionFilter(req.SessionFilter)
	if err != nil {
		return 0, err
	}
	filter.ExceptID = req.ExceptID
	cmd := &command.EndSessions{Header: c.header(nil, req.ID), SessionFilter: filter, Cause: c.causeOf(req), By: c.unixUser()}
	// The labeled sessions go first, because the first search of imported ones may outlast the client.
	ended, err := session.End(c.executeChecked, cmd)
	if len(req.LabelKey) > 0 && (err == nil || errors.Is(err, command.ErrNotDurable)) {
		searchErr := c.labelImports(req.SessionFilter, filter)
		command.ResetResponse(cmd)
		imported, endErr := session.End(c.executeChecked, cmd)
		ended += imported
		err = cmp.Or(err, searchErr, endErr)
	}
	if ended > 0 || c.isCommandLine() {
		attrs := append(describeFilter(cmd), "count", ended)
		if err != nil {
			attrs = append(attrs, "error", err)
		}
		c.audit("sessions ended", attrs...)
	}
	if ended == 0 && err == nil {
		err = c.checkReach(req.SessionFilter, filter)
	}
	return wire.IntResponse(ended), err
}

func sessionForceRelease(c *conn, req wire.SessionForceReleaseRequest) (wire.BoolResponse, error) {
	if (req.ID == nil) == (req.Handle == nil) {
		return false, c.invalidRequest("pass either id or handle")
	}
	released, err := c.forceReleaseSession(req)
	if released {
		c.audit("lock released by force", "lock", cmp.Or(command.Handle(req.Handle), command.HandleOf(req.ID)))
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
