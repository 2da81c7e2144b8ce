package native

import (
	"context"
	"fmt"
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Cluster is the membership API exposed to operators. A returned *wire.Error is passed to the
// client unchanged.
type Cluster interface {
	// Bootstrap founds a cluster of the named servers, unless they form one already.
	Bootstrap(ctx context.Context, servers []string) error
	// AddServer adds a running server, in place of another unless replaces is empty. Like the other
	// membership changes, it returns before the replicas have moved.
	AddServer(ctx context.Context, name, replaces string) error
	// RemoveServer removes the named server.
	RemoveServer(ctx context.Context, name string) error
	// SetReplicas changes the number of voters per group.
	SetReplicas(ctx context.Context, replicas int) error
	// Verify compares the replicas of every group, and repairs those in the minority.
	Verify(ctx context.Context) wire.Pairs
	// VerifyProgress returns the number of groups that Verify has finished.
	VerifyProgress() int
	// AcceptDataLoss resumes the groups whose reachable replicas have all diverged, and returns
	// their number.
	AcceptDataLoss(ctx context.Context) (int, error)
	// Reload reloads the secrets and certificates, and returns the fingerprints of the secrets.
	Reload() ([]string, error)
}

func clusterBootstrap(c *conn, req wire.ClusterBootstrapRequest) (wire.BoolResponse, error) {
	var servers []string
	for _, name := range req.Servers {
		servers = append(servers, string(name))
	}
	return c.changeMembership("bootstrap", func(ctx context.Context) error { return c.s.cfg.Cluster.Bootstrap(ctx, servers) })
}

func clusterJoin(c *conn, req wire.ClusterJoinRequest) (wire.BoolResponse, error) {
	name := string(req.Name)
	replaces := string(req.Replaces)
	if name == "" {
		return false, errEmptyServerName
	}
	return c.changeMembership("add", func(ctx context.Context) error { return c.s.cfg.Cluster.AddServer(ctx, name, replaces) })
}

func clusterForget(c *conn, req wire.ClusterForgetRequest) (wire.BoolResponse, error) {
	name := string(req.Name)
	if name == "" {
		return false, errEmptyServerName
	}
	return c.changeMembership("remove", func(ctx context.Context) error { return c.s.cfg.Cluster.RemoveServer(ctx, name) })
}

var errEmptyServerName = newError(wire.Refused, wire.ReasonMembership, "the server name must not be empty")

func clusterSetReplicas(c *conn, req wire.ClusterSetReplicasRequest) (wire.BoolResponse, error) {
	if req.Replicas == 0 {
		return false, newError(wire.Refused, wire.ReasonMembership, "the number of replicas must be 1, 3 or 5")
	}
	return c.changeMembership("set replicas", func(ctx context.Context) error {
		return c.s.cfg.Cluster.SetReplicas(ctx, int(req.Replicas))
	})
}

func clusterVerify(c *conn, req wire.ClusterVerifyRequest) (wire.Pairs, error) {
	if err := c.authorizeClusterChange(); err != nil {
		return nil, err
	}
	if req.Progress {
		return wire.Pairs{{Key: "finished", Value: c.s.cfg.Cluster.VerifyProgress()}}, nil
	}
	return deferResponse(c, &wait{}, func(ctx context.Context) (wire.Pairs, error) { return c.s.cfg.Cluster.Verify(ctx), nil })
}

func clusterAcceptDataLoss(c *conn, _ wire.EmptyRequest) (wire.IntResponse, error) {
	if err := c.authorizeClusterChange(); err != nil {
		return 0, err
	}
	c.s.cfg.Log.Warn("operator accepted data loss", "pid", c.clientInfo.PID, "uid", c.peer.uid)
	return deferResponse(c, &wait{}, func(ctx context.Context) (wire.IntResponse, error) {
		resumed, err := c.s.cfg.Cluster.AcceptDataLoss(ctx)
		return wire.IntResponse(resumed), err
	})
}

func clusterReload(c *conn, _ wire.EmptyRequest) (wire.ClusterReloadResponse, error) {
	if err := c.authorizeClusterChange(); err != nil {
		return wire.ClusterReloadResponse{}, err
	}
	return deferResponse(c, &wait{}, func(context.Context) (wire.ClusterReloadResponse, error) {
		fingerprints, err := c.s.cfg.Cluster.Reload()
		return wire.ClusterReloadResponse{Fingerprints: fingerprints}, err
	})
}

// changeMembership authorizes the client, runs apply in the background and responds with true.
func (c *conn) changeMembership(operation string, apply func(context.Context) error) (wire.BoolResponse, error) {
	if err := c.authorizeClusterChange(); err != nil {
		return false, err
	}
	log := c.s.cfg.Log.With("operation", operation, "pid", c.clientInfo.PID, "uid", c.peer.uid)
	return deferResponse(c, &wait{}, func(ctx context.Context) (wire.BoolResponse, error) {
		log.Info("membership change requested")
		return true, apply(ctx)
	})
}

// authorizeClusterChange requires a cluster and an operator. Socket permissions are insufficient:
// PHP can connect too, and a change affects every tenant and node.
func (c *conn) authorizeClusterChange() error {
	if c.s.cfg.Cluster == nil {
		return noClusterError()
	}
	return c.requireOperator("change the cluster")
}

// isPrivileged reports whether the client may manage the sessions of every user in its tenant. Root
// may, as it could with session files. The daemon's UID counts only on the main socket, because in a
// tenant's container it can belong to any account.
func (c *conn) isPrivileged() bool {
	isDaemonUser := c.s.cfg.IsMainSocket && c.peer.uid == os.Geteuid()
	return c.peer.uid == 0 || isDaemonUser
}

// requireOperator guards what affects all tenants. A tenant's socket may be mounted into a
// container, whose root user is root for that tenant only.
func (c *conn) requireOperator(action string) error {
	if !c.s.cfg.IsMainSocket {
		return newError(wire.Refused, wire.ReasonNotOperator, "a client of a tenant's socket may not "+action+"; use the main socket")
	}
	return c.requirePrivileged(action)
}

func (c *conn) requirePrivileged(action string) error {
	if c.isPrivileged() {
		return nil
	}
	privileged := "root"
	if c.s.cfg.IsMainSocket {
		privileged = fmt.Sprintf("root and the daemon's own user (UID %d)", os.Geteuid())
	}
	return newError(wire.Refused, wire.ReasonNotOperator,
		fmt.Sprintf("only %s may %s; the client has UID %d", privileged, action, c.peer.uid),
		"uid", c.peer.uid)
}

func noClusterError() error {
	return newError(wire.Refused, wire.ReasonNoCluster, "clustering is disabled: cluster.role is not set")
}
