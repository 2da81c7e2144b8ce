// Package cluster tests the promises of a cluster. Several daemons, the built binary, form one
// store, while hosts are killed, stopped, cut off or slow, and while they leave and join.
//
// Most tests of faults put the hosts into network namespaces behind a bridge, which needs root, and
// give each host a php-fpm pool. Other hosts use different addresses in 127.0.0.0/8. Each test
// makes a [team] of hosts with a [load] of clients. Then the test checks the histories that the
// clients recorded. No test sleeps: it waits for a condition, with a limit.
//
// CLUSTER_LONG=1 runs the long form of each test, which takes some 20 minutes. CLUSTER_SEED repeats
// a run with the same random numbers.
package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// longForm and seed are set by the environment.
var (
	longForm = os.Getenv("CLUSTER_LONG") != ""
	seed     = uint64(time.Now().UnixNano())
)

const patience = harness.Patience

func TestMain(m *testing.M) {
	if given := os.Getenv("CLUSTER_SEED"); given != "" {
		var err error
		if seed, err = strconv.ParseUint(given, 10, 64); err != nil {
			fmt.Fprintln(os.Stderr, "CLUSTER_SEED:", err)
			os.Exit(1)
		}
	}
	fmt.Printf("CLUSTER_SEED=%d\n", seed)
	os.Exit(harness.Main(m))
}

// either returns short in the short form of the tests, and long in the long form.
func either[T any](short, long T) T {
	if longForm {
		return long
	}
	return short
}

// chance returns random numbers.
func chance() *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }
