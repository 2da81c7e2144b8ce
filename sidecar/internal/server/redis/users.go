package redis

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// defaultUser is implied when AUTH omits the username.
const defaultUser = "default"

// User is a user of the Redis endpoint.
type User struct {
	Tenant string
	Hash   []byte // bcrypt
}

// Users maps usernames to users.
type Users map[string]User

// ReadUsers parses a file of user:tenant:bcrypt-hash lines, skipping blank lines and # comments. It
// returns an error if the file is malformed, defines no users or has unsafe permissions.
func ReadUsers(path string) (Users, error) {
	users := make(Users)
	if err := users.read(path); err != nil {
		return nil, fmt.Errorf("read Redis users: %w", err)
	}
	return users, nil
}

func (u Users) read(path string) error {
	b, err := fsutil.ReadSecret(path)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(bytes.NewReader(b))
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
		return fmt.Errorf("%s contains no users; add at least one", path)
	}
	return nil
}

// add parses one line. Errors never quote the line, because it contains a hash.
func (u Users) add(line string) error {
	fields := strings.SplitN(line, ":", 3)
	if len(fields) != 3 || fields[0] == "" || fields[1] == "" {
		return errors.New("expected user:tenant:hash")
	}
	if !tenant.ValidName(fields[1]) {
		return fmt.Errorf("invalid tenant name for user %s: must be %s", fields[0], tenant.NameRule)
	}
	if _, duplicate := u[fields[0]]; duplicate {
		return fmt.Errorf("duplicate user %s", fields[0])
	}
	if _, err := bcrypt.Cost([]byte(fields[2])); err != nil {
		return fmt.Errorf("invalid bcrypt hash for user %s", fields[0])
	}
	u[fields[0]] = User{Tenant: fields[1], Hash: []byte(fields[2])}
	return nil
}

// hashCost is the bcrypt cost of new hashes, about 15 ms per check. It is moderate because a
// restart empties the credential cache and valid logins then queue behind any attacker's attempts.
// For comparison, PostgreSQL's SCRAM takes a few milliseconds.
const hashCost = 8

// HashPassword returns a bcrypt hash for the users file. It rejects passwords over 72 bytes.
func HashPassword(password []byte) (string, error) {
	hash, err := bcrypt.GenerateFromPassword(password, hashCost)
	if err != nil {
		return "", fmt.Errorf("hash a password: %w", err)
	}
	return string(hash), nil
}

// maxPassword is the longest password that bcrypt supports, in bytes.
const maxPassword = 72
