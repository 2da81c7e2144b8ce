package native

import (
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// This file makes a search by label find all of a user's sessions, or fail with the cause.

// importStepBytes makes a step of labelImports examine about 2 MiB in all shards together.
const importStepBytes = 8 << 10

// labelImports gives the label that req asks for to the imported sessions whose data has it.
func (c *conn) labelImports(req wire.SessionFilter, filter command.SessionFilter) error {
	if len(req.LabelKey) == 0 {
		return nil
	}
	for {
		r, err := c.execute(&command.LabelImports{
			Header: c.header(nil, nil), SessionFilter: filter, MaxBytes: importStepBytes,
			Text: req.Label, LabelKey: string(req.LabelKey), Format: string(req.Format),
		})
		if err != nil || !r.Found {
			return err
		}
		if !c.yieldAndContinue() {
			return locks.ErrClosed
		}
	}
}

// checkReach explains why a search by label has found nothing, if the client has no session at all in
// the namespace, and the site's sessions are evidently elsewhere. The labels of other users' sessions
// do not affect the outcome.
func (c *conn) checkReach(req wire.SessionFilter, filter command.SessionFilter) error {
	if req.Label == nil || req.ID != nil || req.Handle != nil {
		return nil
	}
	// A pool has the site's settings by definition, whereas a command may lack some.
	isCommand := c.clientInfo.SAPI == "cli" || c.isCommandLine()
	mayLackSettings := isCommand && filter.Prefix != nil
	own := command.SessionFilter{Prefix: filter.Prefix, User: filter.User, IncludesUnstored: true}
	if found, err := c.findSession(own); found != nil || err != nil {
		return err
	}
	if mayLackSettings {
		filter.IncludesLongerPrefixes = true
		filter.ExceptID = nil
		if err := c.labelImports(req, filter); err != nil {
			return err
		}
		found, err := c.findSession(filter)
		if err != nil {
			return err
		}
		if found != nil {
			return newError(wire.Refused, wire.ReasonWrongNamespace, fmt.Sprintf("the namespace %q has no sessions, but %q has this label; "+
				"run with the site's session.save_path and prefix", filter.Prefix, found.Keyspace.Bucket))
		}
	}
	if filter.User == "" {
		return nil
	}
	found, err := c.findSession(command.SessionFilter{Prefix: filter.Prefix})
	if found == nil && err == nil && mayLackSettings {
		own.IncludesLongerPrefixes = true
		if found, err := c.findSession(own); found != nil || err != nil {
			return err
		}
		found, err = c.findSession(command.SessionFilter{Prefix: filter.Prefix, IncludesLongerPrefixes: true})
	}
	if found == nil || found.Owner == filter.User { // it may have been created just now
		return err
	}
	return newError(wire.Refused, command.NotOwner.String(), fmt.Sprintf("user %s has no sessions here, but another Unix user has; "+
		"run as the site's user or as root, or add an alias to session.user_aliases", filter.User))
}

// findSession returns any session that matches, or nil.
func (c *conn) findSession(filter command.SessionFilter) (*command.SessionInfo, error) {
	cmd := &command.ListSessions{Header: c.header(nil, nil), SessionFilter: filter, Limit: 1}
	if _, err := c.executeListing(cmd, cmd.Limit); err != nil || len(cmd.Response.Sessions) == 0 {
		return nil, err
	}
	return &cmd.Response.Sessions[0], nil
}
