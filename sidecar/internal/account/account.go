// Package account lets root act with the privileges of a site's user, so that the site gains nothing
// by redirecting a path that it controls.
package account

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// Account is a Unix user.
type Account struct {
	Name   string
	UID    int
	groups []int // starting with the primary one
}

// noGroup is a GID that systems never assign, unlike 65534, which owns files as nogroup.
const noGroup = 65535

// Lookup accepts a name or a UID. A UID without an entry in the user database, as is common in
// containers, is a member of no group.
func Lookup(name string) (Account, error) {
	lookup := user.Lookup
	uid, err := strconv.Atoi(name)
	if err == nil && uid >= 0 {
		lookup = user.LookupId
	}
	found, err := lookup(name)
	if _, isUnlisted := errors.AsType[user.UnknownUserIdError](err); isUnlisted {
		return Account{Name: name, UID: uid, groups: []int{noGroup}}, nil
	}
	if err != nil {
		return Account{}, err
	}
	gids, err := found.GroupIds()
	if err != nil {
		return Account{}, err
	}
	a := Account{Name: found.Username}
	if a.UID, err = strconv.Atoi(found.Uid); err != nil {
		return Account{}, err
	}
	for _, text := range append([]string{found.Gid}, gids...) {
		gid, err := strconv.Atoi(text)
		if err != nil {
			return Account{}, err
		}
		a.groups = append(a.groups, gid)
	}
	return a, nil
}

// credentialsMu keeps one call of Run from restoring root's privileges during another, on platforms
// where they belong to the whole process.
var credentialsMu sync.Mutex

// Run calls action with only the account's privileges if the process is root's, and with its own
// otherwise. action must not call Run or leave its work to other goroutines, which may remain root's.
// The real UID stays 0, so the account can neither signal nor trace the process.
func (a Account) Run(action func() error) (err error) {
	credentialsMu.Lock()
	defer credentialsMu.Unlock()
	if os.Geteuid() != 0 || a.UID == 0 {
		return action()
	}
	gid := os.Getegid()
	groups, err := os.Getgroups()
	if err != nil {
		return err
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer func() { err = errors.Join(err, platform.SetCredentials(0, gid, groups)) }()
	if err := platform.SetCredentials(a.UID, a.groups[0], a.groups); err != nil {
		return fmt.Errorf("switch to user %s: %w", a.Name, err)
	}
	err = action()
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("as user %s: %w", a.Name, err)
	}
	return err
}

// GID returns the account's primary group.
func (a Account) GID() int { return a.groups[0] }

// Become makes a process of root the account's, permanently. Unlike with Run, access(2) agrees.
func (a Account) Become() error {
	if err := errors.Join(syscall.Setgroups(a.groups), syscall.Setgid(a.GID()), syscall.Setuid(a.UID)); err != nil {
		return fmt.Errorf("switch to user %s: %w", a.Name, err)
	}
	return nil
}

// IsMember reports whether the account is in the group.
func (a Account) IsMember(group *user.Group) bool {
	return slices.ContainsFunc(a.groups, func(gid int) bool { return strconv.Itoa(gid) == group.Gid })
}

// The permissions that IsPermitted accepts.
const (
	Search fs.FileMode = 1
	Write  fs.FileMode = 2
)

// IsPermitted reports whether a file's mode grants a permission to the account.
func (a Account) IsPermitted(info fs.FileInfo, permission fs.FileMode) bool {
	owner := info.Sys().(*syscall.Stat_t)
	switch {
	case int(owner.Uid) == a.UID:
		permission <<= 6
	case slices.Contains(a.groups, int(owner.Gid)):
		permission <<= 3
	}
	return info.Mode()&permission != 0
}
