package native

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
	caller     command.Caller // for the sessions that the connection addresses by ID
	listedUser string         // owns the sessions that it lists and ends; empty means every user
}

// authorizeSessions sets the connection's session access from its peer credentials. A privileged
// client may name another user in actAs; one that does not can list and end the sessions of every
// user in its tenant. As with files, only root can also open them.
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
			if err := c.requirePrivileged("access the sessions of user " + requested); err != nil {
				return err
			}
		}
		owner = requested
	}
	caller := command.Caller{User: owner, Root: c.peer.uid == 0 && actAs == ""}
	c.sessions = sessionAccess{caller: caller, listedUser: owner}
	if actAs == "" && c.isPrivileged() {
		c.sessions.listedUser = ""
	}
	return nil
}

// resolveSessionUser returns the owner that is recorded for the sessions of an account, given by
// name or UID. Names are preferred because UIDs often differ between the hosts of a cluster.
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
		// Falling back to the UID would lock the user out of its sessions.
		return "", fmt.Errorf("look up user %s: %w", account, err)
	}
	return cmp.Or(aliases[found.Username], aliases[found.Uid], aliases["*"], found.Username), nil
}

func isUnknownUser(err error) bool {
	return errors.As(err, new(user.UnknownUserError)) ||
		errors.As(err, new(user.UnknownUserIdError)) ||
		errors.Is(err, fs.ErrNotExist) // a container without /etc/passwd
}
