package redis

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// FuzzReadUsers checks that ReadUsers returns either valid users or an error that leaks no hash.
func FuzzReadUsers(f *testing.F) {
	const hash = "$2a$04$abcdefghijklmnopqrstuuFHKkQ2K9zTbfPVVMbM4pcVH3NnAzOOu"
	f.Add("# shop\n\nalice:shop:" + hash + "\n bob:blog:" + hash)
	f.Add("alice:shop:" + hash + "\nalice:blog:" + hash)
	f.Add("alice:shop")
	f.Add("::" + hash)
	f.Add("alice:shop:" + strings.Repeat("x", 70_000))
	f.Fuzz(func(t *testing.T, content string) {
		path := filepath.Join(t.TempDir(), "users")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		users, err := ReadUsers(path)
		if (len(users) > 0) != (err == nil) {
			t.Fatalf("%d users and %v", len(users), err)
		}
		for name, u := range users {
			if name == "" || u.Tenant == "" || len(u.Hash) < 59 {
				t.Fatalf("invalid user %q: tenant %q, %d-byte hash", name, u.Tenant, len(u.Hash))
			}
		}
		for line := range strings.Lines(content) {
			_, hash, _ := strings.Cut(strings.TrimSpace(line), ":")
			const prefixLen = 16
			if _, hash, _ = strings.Cut(hash, ":"); err != nil && len(hash) >= prefixLen && strings.Contains(err.Error(), hash[:prefixLen]) {
				t.Fatalf("password hash leaked in error: %v", err)
			}
		}
	})
}
