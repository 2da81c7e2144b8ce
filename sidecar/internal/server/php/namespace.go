package php

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os/user"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// sessionAccess determines which sessions a connection can reach.
type sessionAccess struct {
	user       string // owns the sessions that the connection addresses by ID
	listedUser string // owns the sessions that it lists and ends; empty means every user
}

// authorizeSessions sets the connection's session access from its peer credentials. An operator
// may name another user in actAs; one that does not can list and end the sessions of every user.
func (c *conn) authorizeSessions(actAs string) error {
	if c.peer.uid == unknownUID {
		return newError(wire.Refused, "uid", "the kernel did not report the client's user")
	}
	if strings.Contains(actAs, ":") {
		return c.invalidRequest("user %q contains a colon", actAs)
	}
	aliases := c.s.cfg.UserAliases
	owner, err := resolveSessionUser(strconv.Itoa(c.peer.uid), aliases)
	if err != nil {
		return err
	}
	if actAs != "" {
		requested, err := resolveSessionUser(actAs, aliases)
		if err != nil {
			return err
		}
		if requested != owner {
			if err := c.requireOperator("access the sessions of user " + requested); err != nil {
				return err
			}
		}
		owner = requested
	}
	c.sessions = sessionAccess{user: owner, listedUser: owner}
	if actAs == "" && c.isOperator() {
		c.sessions.listedUser = ""
	}
	return nil
}

// resolveSessionUser returns the name under which the sessions of an account, given by name or
// UID, are stored. Names are preferred because UIDs often differ between the hosts of a cluster.
// An account that does not exist on this host is used verbatim.
func resolveSessionUser(account string, aliases map[string]string) (string, error) {
	lookup := user.Lookup
	if _, err := strconv.ParseUint(account, 10, 32); err == nil {
		lookup = user.LookupId
	}
	found, err := lookup(account)
	if isUnknownUser(err) {
		found = &user.User{Username: account, Uid: account}
	} else if err != nil {
		// Falling back to the UID would serve empty sessions from another namespace.
		return "", fmt.Errorf("look up user %s: %w", account, err)
	}
	return cmp.Or(aliases[found.Username], aliases[found.Uid], aliases["*"], found.Username), nil
}

func isUnknownUser(err error) bool {
	return errors.As(err, new(user.UnknownUserError)) ||
		errors.As(err, new(user.UnknownUserIdError)) ||
		errors.Is(err, fs.ErrNotExist) // a container without /etc/passwd
}

// sessionBucket returns the bucket of the client's sessions with this prefix.
func (c *conn) sessionBucket(prefix []byte) string {
	return command.Namespace{User: c.sessions.user, Prefix: string(prefix)}.Bucket()
}
