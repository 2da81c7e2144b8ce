package php

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func TestADaemonThatIsAloneHasNoCluster(t *testing.T) {
	v := open(t, nil).visit()
	for _, method := range []string{"cluster.members", "cluster.join", "cluster.leave", "cluster.reload"} {
		v.fails(wire.Refused, "no_cluster", method)
	}
}

// TestOnlyRootAndTheDaemonsUserChangeTheCluster: The test sets the user that the kernel would
// report, because it can't change its own user everywhere.
func TestOnlyRootAndTheDaemonsUserChangeTheCluster(t *testing.T) {
	withoutMethods := struct{ Cluster }{}
	s := open(t, func(c *Config, _ *locks.Config) { c.Cluster = withoutMethods }).s
	stranger := os.Geteuid() + 4711
	for _, c := range []struct {
		uid  int
		says string
	}{{0, ""}, {os.Geteuid(), ""}, {stranger, "not_operator"}, {unknownUID, "not_operator"}} {
		var e *wire.Error
		err := (&conn{s: s, peer: peer{uid: c.uid}}).mayOperate()
		if errors.As(err, &e) != (c.says != "") || e != nil && detail(e, "reason") != c.says {
			t.Errorf("user %d: %v", c.uid, err)
		}
	}
	c := &conn{s: s, peer: peer{uid: stranger}}
	for method, err := range map[string]error{
		"join":   clusterJoin(c, wire.ClusterJoinRequest{Address: []byte("x")}, nil),
		"leave":  clusterLeave(c, wire.EmptyRequest{}, nil),
		"forget": clusterForget(c, wire.ClusterForgetRequest{NodeID: []byte("x")}, nil),
		"reload": clusterReload(c, wire.EmptyRequest{}, nil),
	} {
		if !strings.Contains(err.Error(), "only root and the daemon's own user") {
			t.Errorf("%s of a stranger: %v", method, err)
		}
	}
}
