package cluster

import (
	"errors"
	"math/rand/v2"
	"testing"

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
