package harness

import (
	"context"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// CheckDrupalLock runs six phpredis clients, spread over the sockets, that contend for one lock as
// Drupal does. It fails the test if a client renews or releases a lock that is not its own.
func CheckDrupalLock(t testing.TB, sockets ...string) {
	t.Helper()
	php := check.RequireProgram(t, "php")
	script := filepath.Join(Root, "tests/compat/redis/php/drupal_lock.php")
	ctx, cancel := context.WithTimeout(t.Context(), 3*Timeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() {
			cmd := exec.CommandContext(ctx, php, script, sockets[i%len(sockets)], "20")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("client %d: %v: %s", i, err, out)
			}
		})
	}
	wg.Wait()
}

// Transact runs one command between MULTI and EXEC, and returns the reply to EXEC as text.
func (c *Redis) Transact(args ...string) string {
	c.T.Helper()
	if got := c.DoString("MULTI") + c.DoString(args...); got != "+OK+QUEUED" {
		c.T.Fatalf("queue %v: %s", args, got)
	}
	return c.DoString("EXEC")
}
