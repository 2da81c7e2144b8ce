package image

import (
	"net"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	importedVisitor = "imported000000000000000000000000"
	newVisitor      = "new00000000000000000000000000000"
)

// startOldStore returns the address of a Redis server in which importedVisitor's counter is 41.
func startOldStore(t *testing.T) string {
	t.Helper()
	socket := harness.StartRedis(t)
	harness.DialRedis(t, socket).Do("SETEX", "PHPREDIS_SESSION:"+importedVisitor, "1440", "n|i:41;")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	harness.ServeDelayed(t, listener, 0, func() (net.Conn, error) { return net.Dial("unix", socket) })
	return "tcp://" + listener.Addr().String()
}

func expectCount(t *testing.T, pool *harness.Pool, visitor string, want int) {
	t.Helper()
	if response := pool.Get(visitor, "count.php").MustBeOK(t); response.Number("n") != want {
		t.Errorf("%s: got %s, want the counter %d", visitor, response, want)
	}
}

func TestImport_RefusesUnknownUser(t *testing.T) {
	for _, aliases := range []string{"", "www-data=web", "33=www-data,*=other"} {
		t.Run("aliases "+aliases, func(t *testing.T) {
			c := newContainer(t, imageUID)
			c.startDaemon("COATCHECK_SESSION_USER_ALIASES=" + aliases)
			address := startOldStore(t)
			c.expect(1, "--user 33", "import", "--dry-run", address)
			c.expect(1, "--user 33", "import", "--once", "--force", address)
			c.expect(1, "--user 33", "import", "--once", "--user=", address)
			c.expect(1, "--user 33", "import", "--once", "--user=033", address)
			c.expect(0, "1 copied", "import", "--once", "--user", "33", address)
		})
	}
}

func TestImport_AcceptsTargetOfAlias(t *testing.T) {
	c := newContainer(t, unlistedUID)
	c.startDaemon("COATCHECK_SESSION_USER_ALIASES=" + harness.Worker.Uid + "=www-data")
	c.expect(0, "1 copied", "import", "--once", startOldStore(t))
	expectCount(t, c.startPool(), importedVisitor, 42)
	c.expect(1, "--user 33", "export", "/var/lib/coatcheck") // files need a UID
}

func TestExport_RefusesFilesThatPHPCannotOpen(t *testing.T) {
	c := newContainer(t, imageUID)
	c.startDaemon()
	c.expect(0, "1 copied", "import", "--once", "--user", "33", startOldStore(t))
	c.expect(1, "as root", "export", "--user", "33", "--save-path=", "/var/lib/coatcheck")
}

// The steps are those of "After an import under the wrong owner" in the import guide.
func TestImport_RecoversFromWrongOwner(t *testing.T) {
	c := newContainer(t, imageUID)
	c.startDaemon()
	pool := c.startPool()
	address := startOldStore(t)
	c.expect(0, "1 copied", "import", "--once", "--user", "coatcheck", address)
	if response := pool.Get(importedVisitor, "count.php"); response.Number("n") == 42 {
		t.Fatalf("PHP opened the session of another user: %s", response)
	}
	expectCount(t, pool, newVisitor, 1)
	c.expect(0, "coatcheck", "sessions")
	c.expect(1, "user "+harness.Worker.Uid, "export", address)

	pool.Stop()
	c.expect(0, "1 copied", "export", "--user", harness.Worker.Uid, address)
	c.expect(0, "2 copied", "import", "--once", "--user", harness.Worker.Uid, "--prefix", "recovered", address)
	pool = c.startPool("php_value[coatcheck.prefix] = recovered")
	expectCount(t, pool, importedVisitor, 42)
	expectCount(t, pool, newVisitor, 2)
}
