package redis

import (
	"bufio"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"golang.org/x/crypto/bcrypt"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// defaultUser is the user of an AUTH that has only a password.
const defaultUser = "default"

// User is a user of the Redis endpoint.
type User struct {
	Tenant string
	Hash   []byte // bcrypt
}

// Users has the users by name.
type Users map[string]User

// ReadUsers reads a file with lines of the form user:tenant:hash. The hash is from bcrypt. Empty
// lines and lines that begin with # are skipped.
func ReadUsers(path string) (Users, error) {
	users := make(Users)
	if err := users.read(path); err != nil {
		return nil, fmt.Errorf("read the Redis endpoint's users: %w", err)
	}
	return users, nil
}

func (u Users) read(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := trusted(path, info); err != nil {
		return err
	}
	lines := bufio.NewScanner(f)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if err := u.add(line); err != nil {
			return fmt.Errorf("%s, line %d: %w", path, n, err)
		}
	}
	switch err := lines.Err(); {
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	case len(u) == 0:
		return fmt.Errorf("%s contains no user, so nobody could use the endpoint", path)
	}
	return nil
}

// Permissions that a password file must not have: everybody may read it, or the group or everybody
// may write it.
const (
	worldReadable fs.FileMode = 0o004
	othersWrite   fs.FileMode = 0o022
)

// trusted returns an error if other users could read the hashes, or could add a user for any
// tenant.
func trusted(path string, info fs.FileInfo) error {
	file, ok := info.Sys().(*syscall.Stat_t)
	switch own := os.Geteuid(); {
	case info.Mode()&worldReadable != 0:
		return fmt.Errorf("all users can read %s: chmod o-r it", path)
	case info.Mode()&othersWrite != 0:
		return fmt.Errorf("other users can write %s (mode %04o), and so add themselves to any tenant: chmod go-w it",
			path, info.Mode().Perm())
	case ok && file.Uid != 0 && int(file.Uid) != own:
		return fmt.Errorf("%s belongs to user %d, who could add users to any tenant: chown it to root or to the daemon's user (%d)",
			path, file.Uid, own)
	}
	return nil
}

// add adds the user of one line. Errors do not repeat the line, because it contains a hash.
func (u Users) add(line string) error {
	fields := strings.SplitN(line, ":", 3)
	if len(fields) != 3 || fields[0] == "" || fields[1] == "" {
		return fmt.Errorf("a line is user:tenant:hash")
	}
	if !tenant.ValidName(fields[1]) {
		return fmt.Errorf("the tenant of user %s cannot have this name; a tenant's name is %s", fields[0], tenant.NameRule)
	}
	if _, twice := u[fields[0]]; twice {
		return fmt.Errorf("the user %s is in it twice", fields[0])
	}
	if _, err := bcrypt.Cost([]byte(fields[2])); err != nil {
		return fmt.Errorf("the hash of user %s is not bcrypt's", fields[0])
	}
	u[fields[0]] = User{Tenant: fields[1], Hash: []byte(fields[2])}
	return nil
}

// hashCost is the bcrypt cost of new hashes. One check takes about 15 ms. After a restart all
// passwords must be checked again, and a correct one has to wait for the guesses that are checked
// at that moment. This cost is still higher than that of most databases: SCRAM in PostgreSQL takes
// a few milliseconds.
const hashCost = 8

// HashPassword returns the hash of a password for the users' file.
func HashPassword(password []byte) (string, error) {
	hash, err := bcrypt.GenerateFromPassword(password, hashCost)
	if err != nil {
		return "", fmt.Errorf("hash a password: %w", err)
	}
	return string(hash), nil
}

// maxPassword is the longest password that bcrypt supports, in bytes.
const maxPassword = 72
