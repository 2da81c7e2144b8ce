package native

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func TestClusterMethods_RejectedInStandaloneMode(t *testing.T) {
	cli := startServer(t, nil).connect()
	for _, method := range []string{"cluster.verify", "cluster.accept_data_loss", "cluster.reload"} {
		cli.mustFail(wire.Refused, "no_cluster", method)
	}
}

// The peer credentials are faked because changing the UID requires root.
func TestClusterChanges_RequireOperator(t *testing.T) {
	stubCluster := struct{ Cluster }{}
	s := startServer(t, func(c *Config, _ *locks.Config) { c.Cluster = stubCluster }).s
	unprivilegedUID := os.Geteuid() + 4711
	for _, c := range []struct {
		uid        int
		wantReason string
	}{{0, ""}, {os.Geteuid(), ""}, {unprivilegedUID, "not_operator"}, {unknownUID, "not_operator"}} {
		var e *wire.Error
		err := (&conn{s: s, peer: peer{uid: c.uid}}).authorizeClusterChange()
		if errors.As(err, &e) != (c.wantReason != "") || e != nil && detail(e, "reason") != c.wantReason {
			t.Errorf("user %d: %v", c.uid, err)
		}
	}
	c := &conn{s: s, peer: peer{uid: unprivilegedUID}}
	for method, err := range map[string]error{
		"join":             errorOf(clusterJoin(c, wire.ClusterJoinRequest{Name: []byte("x")})),
		"bootstrap":        errorOf(clusterBootstrap(c, wire.ClusterBootstrapRequest{})),
		"set_replicas":     errorOf(clusterSetReplicas(c, wire.ClusterSetReplicasRequest{Replicas: 3})),
		"verify":           errorOf(clusterVerify(c, wire.ClusterVerifyRequest{})),
		"accept_data_loss": errorOf(clusterAcceptDataLoss(c, wire.EmptyRequest{})),
		"forget":           errorOf(clusterForget(c, wire.ClusterForgetRequest{Name: []byte("x")})),
		"reload":           errorOf(clusterReload(c, wire.EmptyRequest{})),
	} {
		if !strings.Contains(err.Error(), "only root and the daemon's own user") {
			t.Errorf("%s as an unprivileged user: %v", method, err)
		}
	}
}

func errorOf[R any](_ R, err error) error { return err }
