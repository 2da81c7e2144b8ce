package image

import (
	"os"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestRestore_CreatesDataDirectoryUnlessRoot(t *testing.T) {
	c := newContainer(t, unlistedUID)
	daemon := c.startDaemon()
	c.expect(0, "", "kv", "set", "greeting", "hello")
	backup, err := c.command("backup", "-").Output()
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(c.path("backup.tar"), backup, 0o644))
	harness.Must(t, os.WriteFile(c.path("truncated.tar"), backup[:len(backup)-512], 0o644))
	daemon.Stop()
	harness.Must(t, os.RemoveAll(c.path("var/lib/coatcheck/data")))

	asRoot := &container{t: t, root: c.root, uid: 0}
	asRoot.expect(1, "as the daemon's user", "restore", "/backup.tar")
	c.expect(0, "the backup is valid", "restore", "/backup.tar")
	c.expect(1, "empty or truncated", "restore", "-")
	c.expect(1, "empty or truncated", "restore", "/truncated.tar")
	c.startDaemon()
	c.expect(0, "hello", "kv", "get", "greeting")
}
