// Package cluster tests the guarantees of a cluster of real daemons while servers and agents are
// killed, paused, partitioned, slowed down, removed and added.
//
// Most fault tests run each node in a network namespace, which requires root, with its own php-fpm
// pool. The others use distinct addresses in 127.0.0.0/8. A typical test starts a [cluster] and a
// [workload], injects faults, and checks the recorded histories. The tests of deploys, membership
// changes and outages send their load through agents; see [cluster.startSite].
//
// CLUSTER_LONG=1 enables long mode, with more rounds, more data and longer faults. CLUSTER_SEED
// fixes the random seed.
package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

var (
	longMode = os.Getenv("CLUSTER_LONG") != ""
	seed     = uint64(time.Now().UnixNano())
)

const waitTimeout = harness.Timeout

func TestMain(m *testing.M) {
	if value := os.Getenv("CLUSTER_SEED"); value != "" {
		var err error
		if seed, err = strconv.ParseUint(value, 10, 64); err != nil {
			fmt.Fprintln(os.Stderr, "CLUSTER_SEED:", err)
			os.Exit(1)
		}
	}
	fmt.Printf("CLUSTER_SEED=%d\n", seed)
	os.Exit(harness.Main(m))
}

// shortOrLong selects a test parameter according to CLUSTER_LONG.
func shortOrLong[T any](short, extended T) T {
	if longMode {
		return extended
	}
	return short
}

// newRand returns a generator seeded with CLUSTER_SEED.
func newRand() *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }
