package cluster

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

var errLockConflict = errors.New("the lock belongs to another token")

// quorumConn is a persistent connection to a store that has no PHP session handler which syncs a
// quorum. Each method takes one round trip, and returns once two of three servers have synced it.
type quorumConn interface {
	// lockAndRead returns errLockConflict if the session is locked. A missing session is empty.
	lockAndRead(id, token string) (data string, err error)
	// writeAndUnlock returns errLockConflict unless token holds the lock.
	writeAndUnlock(id, token, data string) error
}

// startQuorumServer starts a server of etcd or Valkey on its own disk, whose path follows dirFlag.
func (bed testbed) startQuorumServer(b *testing.B, name, dirFlag string, args ...string) *harness.Process {
	b.Helper()
	program := filepath.Join(harness.Root, "bin/bench-cluster", name)
	if _, err := os.Stat(program); err != nil {
		b.Fatalf("%v; run tools/dev/install.sh bench-cluster", err)
	}
	dir := harness.NewDir(b)
	bed.mountDisk(b, dir)
	return startServer(b, slices.Concat(fsyncDelayCommand(b, bed.fsyncDelay), []string{program, dirFlag, dir}, args)...)
}

// cycleClient runs the locked cycle of cluster_cycles.php on its own session.
type cycleClient struct {
	conn    quorumConn
	id      string
	blob    string
	written string // what the next cycle must read
}

// newCycleClients opens a connection for each client, and checks that the store's locks work.
func newCycleClients(b *testing.B, dial func() quorumConn) (clients []*cycleClient) {
	b.Helper()
	for range maxAgentClients {
		random := make([]byte, 3072)
		rand.Read(random)
		clients = append(clients, &cycleClient{conn: dial(), id: randomHex(), blob: base64.StdEncoding.EncodeToString(random)})
	}
	checkLockConflicts(b, clients[0].conn, clients[1].conn)
	return clients
}

func checkLockConflicts(b *testing.B, holder, rival quorumConn) {
	b.Helper()
	id := randomHex()
	_, err := holder.lockAndRead(id, "holder")
	harness.Must(b, err)
	if _, err := rival.lockAndRead(id, "rival"); !errors.Is(err, errLockConflict) {
		b.Fatalf("locking a locked session returned %v, want a conflict", err)
	}
	if err := rival.writeAndUnlock(id, "rival", "data"); !errors.Is(err, errLockConflict) {
		b.Fatalf("writing without the lock returned %v, want a conflict", err)
	}
	harness.Must(b, holder.writeAndUnlock(id, "holder", "data"))
}

func (c *cycleClient) runCycle() error {
	token := randomHex()
	data, err := c.conn.lockAndRead(c.id, token)
	if err != nil {
		return err
	}
	if data != c.written {
		return errors.New("a cycle did not read the previous write")
	}
	c.written = token + c.blob
	return c.conn.writeAndUnlock(c.id, token, c.written)
}

// runCycleClients runs the clients concurrently for the given duration, and returns all latencies.
func runCycleClients(b *testing.B, clients []*cycleClient, duration time.Duration) []time.Duration {
	b.Helper()
	deadline := time.Now().Add(duration)
	latencies := make([][]time.Duration, len(clients))
	errs := make([]error, len(clients))
	var wg sync.WaitGroup
	for i, c := range clients {
		wg.Go(func() {
			for start := time.Now(); start.Before(deadline); start = time.Now() {
				if err := c.runCycle(); err != nil {
					errs[i] = fmt.Errorf("%T: %w", c.conn, err)
					return
				}
				latencies[i] = append(latencies[i], time.Since(start))
			}
		})
	}
	wg.Wait()
	harness.Must(b, errors.Join(errs...))
	return slices.Concat(latencies...)
}
