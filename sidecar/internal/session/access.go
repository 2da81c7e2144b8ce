package session

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os/user"
	"slices"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// ErrNotPrivileged is returned when a client asks to act as another user without the right to.
var ErrNotPrivileged = errors.New("only a privileged client may act as another user")

// Credentials identify a client.
type Credentials struct {
	UID int // as reported by the kernel
	// IsPrivileged lets the client manage the sessions of every user in its tenant.
	IsPrivileged bool
	// ActAs is the name or UID of the user as whom the client asks to act, or empty.
	ActAs string
}

// Access determines which sessions a client can reach.
type Access struct {
	caller        command.Caller // for the sessions that the client addresses by ID
	listedUser    string         // owns the sessions that it lists and ends; empty means every user
	isUserUnknown bool
}

// Authorize returns a client's access. A privileged client that does not act as another user can
// list and end the sessions of every user. As with files, only root can also open them. aliases
// holds session.user_aliases.
func Authorize(client Credentials, aliases map[string]string) (Access, error) {
	owner, err := resolveOwner(strconv.Itoa(client.UID), aliases)
	if err != nil {
		return Access{}, err
	}
	if client.ActAs == "" {
		access := Access{caller: command.Caller{User: owner, Root: client.UID == 0}}
		if !client.IsPrivileged {
			access.listedUser = owner
		}
		return access, nil
	}
	requested, err := resolveOwner(client.ActAs, aliases)
	if err != nil {
		return Access{}, err
	}
	if requested != owner && !client.IsPrivileged {
		return Access{}, ErrNotPrivileged
	}
	// "*" can map even the target of another alias to a different owner.
	isAliasTarget := requested == client.ActAs && slices.Contains(slices.Collect(maps.Values(aliases)), requested)
	isUserKnown := isUID(client.ActAs) || isAliasTarget || hasAccount(client.ActAs)
	return Access{caller: command.Caller{User: requested}, listedUser: requested, isUserUnknown: !isUserKnown}, nil
}

// IsUserUnknown reports whether the client acts under a name that is neither an account nor the target
// of an alias. That is permitted, because another node or an earlier configuration may know the name.
func (a Access) IsUserUnknown() bool { return a.isUserUnknown }

// Caller returns the identity for commands on one session.
func (a Access) Caller() command.Caller { return a.caller }

// Listable returns a filter for the sessions that the client may list, unlock and end.
func (a Access) Listable() command.SessionFilter { return command.SessionFilter{User: a.listedUser} }

// Openable returns a filter for the sessions that the client may open.
func (a Access) Openable() command.SessionFilter {
	if a.caller.Root {
		return command.SessionFilter{}
	}
	return command.SessionFilter{User: a.caller.User}
}

// resolveOwner returns the owner that is recorded for the sessions of an account, given by
// name or UID. Names are preferred because UIDs often differ between the hosts of a cluster.
// An account that does not exist on this host is used verbatim.
func resolveOwner(account string, aliases map[string]string) (string, error) {
	lookup := user.Lookup
	if isUID(account) {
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

// isUID rejects leading zeros, because owners are compared as strings.
func isUID(account string) bool {
	uid, err := strconv.ParseUint(account, 10, 32)
	return err == nil && strconv.FormatUint(uid, 10) == account
}

func hasAccount(name string) bool {
	_, err := user.Lookup(name)
	return err == nil
}

func isUnknownUser(err error) bool {
	return errors.As(err, new(user.UnknownUserError)) ||
		errors.As(err, new(user.UnknownUserIdError)) ||
		errors.Is(err, fs.ErrNotExist) // a container without /etc/passwd
}
