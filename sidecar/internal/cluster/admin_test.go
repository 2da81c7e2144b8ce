package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// The client socket opens before the replicas start. The CLI retries what is unavailable.
func TestBootstrap_IsUnavailableUntilServerHasStarted(t *testing.T) {
	engine := replica.New(replica.Config{
		Name: "a", Replicas: 1, Store: store.New(store.Limits{}), Clock: func() int64 { return 1 }, Random: new(rand.ChaCha8),
	})
	n := &Node{Executor: &Executor{engine: engine}}
	if _, err := n.executeAdmin(adminRequest{Bootstrap: []string{"a"}}); !errors.Is(err, command.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

func TestVerify_GivesUpOnlyWhenNoGroupFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			stuckGroup   = replica.Groups - 1
			timePerGroup = verifyStallTimeout - time.Second
		)
		var n Node
		start := time.Now()
		poll := func(context.Context, []int) (results []replica.Verification) {
			for group := range min(stuckGroup, int(time.Since(start)/timePerGroup)) {
				results = append(results, replica.Verification{Group: group, Verdict: replica.VerdictEqual})
			}
			return results
		}
		results := n.collectVerifications(t.Context(), func(int) bool { return true }, poll)
		if finished := n.VerifyProgress(); finished != stuckGroup {
			t.Fatalf("%d groups finished, want %d", finished, stuckGroup)
		}
		if results[stuckGroup-1].Verdict != replica.VerdictEqual || results[stuckGroup].Verdict != replica.VerdictIncomplete {
			t.Errorf("results = %v, want only the last to be incomplete", results)
		}
	})
}
