package app

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

var _ native.Cluster = (*clusterNode)(nil)

// refusedError returns the error for an administrative request that was rejected without effect.
func refusedError(reason, message string) error {
	return &wire.Error{Code: wire.Refused, Message: message, Details: wire.Pairs{{Key: "reason", Value: reason}}}
}

// translateRejection converts a membership.ErrRejected for the client, and passes other errors on.
func translateRejection(err error) error {
	if errors.Is(err, membership.ErrRejected) {
		return refusedError(wire.ReasonMembership, err.Error())
	}
	return err
}

// Bootstrap implements native.Cluster.
func (n *clusterNode) Bootstrap(ctx context.Context, servers []string) error {
	return translateRejection(n.Node.Bootstrap(ctx, servers))
}

// AddServer implements native.Cluster.
func (n *clusterNode) AddServer(ctx context.Context, name, replaces string) error {
	change := membership.Change{Add: name, Remove: replaces}
	if replaces != "" {
		return n.removeKnownServer(ctx, change)
	}
	return translateRejection(n.ChangeMembership(ctx, change))
}

// RemoveServer implements native.Cluster.
func (n *clusterNode) RemoveServer(ctx context.Context, name string) error {
	return n.removeKnownServer(ctx, membership.Change{Remove: name})
}

func (n *clusterNode) removeKnownServer(ctx context.Context, change membership.Change) error {
	status, err := n.Status(ctx)
	if err != nil {
		return err
	}
	// Removal is idempotent, so a misspelled name would otherwise succeed.
	if _, known := status.Server(change.Remove); !known {
		return refusedError(wire.ReasonUnknownMember, fmt.Sprintf("%s is not a member; see coatcheck members", change.Remove))
	}
	return translateRejection(n.ChangeMembership(ctx, change))
}

// SetReplicas implements native.Cluster.
func (n *clusterNode) SetReplicas(ctx context.Context, replicas int) error {
	return translateRejection(n.ChangeMembership(ctx, membership.Change{Replicas: replicas}))
}

// AcceptDataLoss implements native.Cluster.
func (n *clusterNode) AcceptDataLoss(ctx context.Context) (resumed int, err error) {
	resumed, err = n.Node.AcceptDataLoss(ctx)
	return resumed, translateRejection(err)
}

// Verify implements native.Cluster.
func (n *clusterNode) Verify(ctx context.Context) wire.Pairs {
	var rows []wire.Pairs
	for _, v := range n.Node.Verify(ctx) {
		rows = append(rows, wire.Pairs{
			{Key: "group", Value: v.Group},
			{Key: "outcome", Value: v.Verdict.String()},
			{Key: "servers", Value: strings.Join(v.Servers, ",")},
		})
	}
	return wire.Pairs{{Key: "groups", Value: rows}}
}

// Reload implements native.Cluster.
func (n *clusterNode) Reload() ([]string, error) {
	if err := n.peers.Reload(); err != nil {
		return nil, refusedError(wire.ReasonInvalidConfig, err.Error())
	}
	return n.peers.SecretFingerprints(), nil
}
