package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// account is the user that runs a pool.
type account struct {
	name   string
	uid    int
	groups []int // starting with the primary one
}

// lookupAccount accepts a name or a UID.
func lookupAccount(name string) (account, error) {
	lookup := user.Lookup
	if _, err := strconv.Atoi(name); err == nil {
		lookup = user.LookupId
	}
	found, err := lookup(name)
	if err != nil {
		return account{}, err
	}
	gids, err := found.GroupIds()
	if err != nil {
		return account{}, err
	}
	a := account{name: found.Username}
	if a.uid, err = strconv.Atoi(found.Uid); err != nil {
		return account{}, err
	}
	for _, text := range append([]string{found.Gid}, gids...) {
		gid, err := strconv.Atoi(text)
		if err != nil {
			return account{}, err
		}
		a.groups = append(a.groups, gid)
	}
	return a, nil
}

// run calls action with only the account's privileges. That affects the whole process, which must be
// root's. The real UID stays 0, so the account can neither signal nor trace it.
func (a account) run(action func() error) (err error) {
	gid := os.Getegid()
	groups, err := os.Getgroups()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, syscall.Seteuid(0), syscall.Setegid(gid), syscall.Setgroups(groups)) }()
	if err := errors.Join(syscall.Setgroups(a.groups), syscall.Setegid(a.groups[0]), syscall.Seteuid(a.uid)); err != nil {
		return fmt.Errorf("switch to user %s: %w", a.name, err)
	}
	return action()
}

const (
	searchPermission fs.FileMode = 1
	writePermission  fs.FileMode = 2
)

// isPermitted reports whether a file's mode grants a permission to the account.
func (a account) isPermitted(info fs.FileInfo, permission fs.FileMode) bool {
	owner := info.Sys().(*syscall.Stat_t)
	switch {
	case int(owner.Uid) == a.uid:
		permission <<= 6
	case slices.Contains(a.groups, int(owner.Gid)):
		permission <<= 3
	}
	return info.Mode()&permission != 0
}
