package php

import (
	"context"
	"fmt"
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Cluster is the membership API exposed to operators. A returned *wire.Error is passed to the
// client unchanged.
type Cluster interface {
	// Members returns this node's view of the membership.
	Members(ctx context.Context) (wire.Pairs, error)
	// Join reverts Leave and, unless address is empty, contacts the node at that gossip address.
	Join(ctx context.Context, address string) error
	// Leave drains this node by moving its replicas to other nodes.
	Leave(ctx context.Context) error
	// Forget permanently removes a failed member. With force, no quorum is required.
	Forget(id string, force bool) error
	// Reload reloads the secrets and certificates, and returns the fingerprints of the secrets.
	Reload() ([]string, error)
}

// clusterMembers is read-only and, like lock.list, requires no operator privileges.
func clusterMembers(c *conn, _ wire.EmptyRequest) (wire.Pairs, error) {
	if c.s.cfg.Cluster == nil {
		return nil, noClusterError()
	}
	return deferResponse(c, &wait{}, c.s.cfg.Cluster.Members)
}

func clusterJoin(c *conn, req wire.ClusterJoinRequest) (wire.BoolResponse, error) {
	address := string(req.Address)
	return c.changeMembership("join", func(ctx context.Context) error { return c.s.cfg.Cluster.Join(ctx, address) })
}

func clusterLeave(c *conn, _ wire.EmptyRequest) (wire.BoolResponse, error) {
	return c.changeMembership("leave", func(ctx context.Context) error { return c.s.cfg.Cluster.Leave(ctx) })
}

func clusterForget(c *conn, req wire.ClusterForgetRequest) (wire.BoolResponse, error) {
	id := string(req.NodeID)
	force := req.Force
	return c.changeMembership("forget", func(context.Context) error { return c.s.cfg.Cluster.Forget(id, force) })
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

func (c *conn) isOperator() bool { return c.peer.uid == 0 || c.peer.uid == os.Geteuid() }

func (c *conn) requireOperator(action string) error {
	if c.isOperator() {
		return nil
	}
	daemonUID := os.Geteuid()
	return newError(wire.Refused, "not_operator",
		fmt.Sprintf("only root and the daemon's own user (UID %d) may %s; the client has UID %d", daemonUID, action, c.peer.uid),
		"uid", c.peer.uid)
}

func noClusterError() error {
	return newError(wire.Refused, "no_cluster", "clustering is disabled: cluster.bind is not set")
}
