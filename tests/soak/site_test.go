//go:build soak

package soak

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// ttl is the lifetime of every session, value and detached lock.
const ttl = 30 * time.Second

// A destroyed session leaves a tombstone for an hour, so destroying ever new IDs would make the
// store grow throughout the test, and hide a leak. The traffic therefore destroys only reusedIDs,
// while the IDs that expire are always new. The initialTombstones are left to expire.
const (
	tombstoneLifetime = time.Hour
	reusedIDs         = 100
	initialTombstones = 100
)

// pool is a php-fpm pool that runs soak.php.
type pool struct {
	*harness.Pool
	dir   string
	kills atomic.Int64
}

// site is three pools that share their sessions, locks and values.
type site struct {
	longLived *pool // uses the extension, and keeps its workers, so that their leaks add up
	recycled  *pool // uses the extension, and its workers are killed
	composer  *pool // uses a new connection for each request, and its workers are killed

	packages string // the directory of the Composer packages
	errorLog string // of all pools
	idleIDs  chan string

	visits, requests atomic.Int64
	// unknownWrites counts the writes of killed workers that may or may not have been sent.
	unknownWrites atomic.Int64
}

func startSite(t *testing.T, daemon *harness.Daemon) *site {
	logDir := harness.NewDir(t)
	harness.MkdirForWorkers(t, logDir)
	s := &site{
		packages: harness.NewDir(t),
		errorLog: filepath.Join(logDir, "errors.log"),
		idleIDs:  make(chan string, reusedIDs),
	}
	harness.CopyPackages(t, s.packages)
	for range reusedIDs {
		s.idleIDs <- rand.Text()
	}
	withExtension := append(daemon.SessionIni(),
		"zend_extension=opcache", "opcache.enable=On", "opcache.file_update_protection=0",
		"log_errors=On", "error_log="+s.errorLog,
		fmt.Sprint("session.gc_maxlifetime=", ttl.Seconds()), "coatcheck.label_key=user",
		fmt.Sprint("coatcheck.lock_wait=", harness.HalfLease.Seconds()), "coatcheck.lock_failure=fail")
	withoutExtension := slices.DeleteFunc(slices.Clone(withExtension), func(line string) bool {
		return strings.HasPrefix(line, "extension=") || strings.HasPrefix(line, "session.save_handler=")
	})
	s.longLived = startPool(t, withExtension)
	s.recycled = startPool(t, withExtension)
	s.composer = startPool(t, withoutExtension)
	return s
}

func startPool(t *testing.T, ini []string) *pool {
	dir := harness.NewDir(t)
	return &pool{Pool: harness.StartPool(t, dir, harness.PoolConfig{Ini: ini}), dir: dir}
}

func (s *site) pools() []*pool { return []*pool{s.longLived, s.recycled, s.composer} }

func (s *site) leaveTombstones(t *testing.T) {
	v := visit{site: s}
	for range initialTombstones {
		session := rand.Text()
		harness.Must(t, v.expectCount(s.recycled, session, 1, "count_in_session"))
		harness.Must(t, v.expectCount(s.recycled, session, 2, "log_out"))
	}
}

func (s *site) logTotals(t *testing.T) {
	t.Logf("%d visits, %d requests, %d workers killed, %d writes with an unknown outcome",
		s.visits.Load(), s.requests.Load(), s.recycled.kills.Load()+s.composer.kills.Load(), s.unknownWrites.Load())
}

// checkLogs finds what no response shows, such as a warning at the end of a request.
func (s *site) checkLogs(t *testing.T) {
	if logged, err := os.ReadFile(s.errorLog); !os.IsNotExist(err) {
		t.Errorf("PHP has written to its error log (read error: %v):\n%.4000s", err, logged)
	}
	for _, p := range s.pools() {
		if exits := int64(strings.Count(p.Log(), " exited ")); exits > p.kills.Load() {
			t.Errorf("%d workers of a pool have exited, but only %d were killed", exits, p.kills.Load())
		}
	}
}
