package php

import (
	"context"
	"fmt"
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Cluster lets an operator see and change the cluster. If a method returns a *wire.Error, the
// client gets it unchanged.
type Cluster interface {
	// Members returns what this host knows about the members.
	Members(ctx context.Context) (wire.Pairs, error)
	// Join contacts the host with this gossip address, and undoes Leave. With an empty address it
	// only undoes Leave.
	Join(ctx context.Context, address string) error
	// Leave hands everything that this host owns to other hosts.
	Leave(ctx context.Context) error
	// Forget removes a member that will not come back. With force it works even if this host can't
	// reach a majority.
	Forget(id string, force bool) error
	// Reload reads the secrets and certificates again. It returns the fingerprints of the secrets.
	Reload() ([]string, error)
}

// clusterMembers answers every client that may open the socket, as lock.list does.
func clusterMembers(c *conn, _ wire.EmptyRequest, _ *wire.Writer) error {
	if c.s.cfg.Cluster == nil {
		return alone()
	}
	return c.answerLater(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		members, err := c.s.cfg.Cluster.Members(ctx)
		w.Pairs(members)
		return err
	}})
}

func clusterJoin(c *conn, req wire.ClusterJoinRequest, _ *wire.Writer) error {
	address := string(req.Address)
	return c.operate("join", func(ctx context.Context) error { return c.s.cfg.Cluster.Join(ctx, address) })
}

func clusterLeave(c *conn, _ wire.EmptyRequest, _ *wire.Writer) error {
	return c.operate("leave", func(ctx context.Context) error { return c.s.cfg.Cluster.Leave(ctx) })
}

func clusterForget(c *conn, req wire.ClusterForgetRequest, _ *wire.Writer) error {
	id, force := string(req.NodeID), req.Force
	return c.operate("forget", func(context.Context) error { return c.s.cfg.Cluster.Forget(id, force) })
}

func clusterReload(c *conn, _ wire.EmptyRequest, _ *wire.Writer) error {
	if err := c.mayOperate(); err != nil {
		return err
	}
	return c.answerLater(&wait{run: func(_ context.Context, w *wire.Writer) error {
		secrets, err := c.s.cfg.Cluster.Reload()
		list := make([][]byte, len(secrets))
		for i, s := range secrets {
			list[i] = []byte(s)
		}
		w.Pairs(wire.Fields("secrets", list))
		return err
	}})
}

// operate runs an operator's change in the background, and answers true when it is done.
func (c *conn) operate(what string, do func(context.Context) error) error {
	if err := c.mayOperate(); err != nil {
		return err
	}
	log := c.s.cfg.Log.With("what", what, "pid", c.who.PID, "uid", c.peer.uid)
	return c.answerLater(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		log.Info("an operator changes the cluster")
		w.Bool(true)
		return do(ctx)
	}})
}

// mayOperate returns an error if the client may not change the cluster. The permissions of the
// socket are not enough, because PHP may open it too, and a change affects all tenants and hosts.
func (c *conn) mayOperate() error {
	if c.s.cfg.Cluster == nil {
		return alone()
	}
	return c.mustOperate("change the cluster")
}

func (c *conn) isOperator() bool { return c.peer.uid == 0 || c.peer.uid == os.Geteuid() }

func (c *conn) mustOperate(to string) error {
	if c.isOperator() {
		return nil
	}
	own := os.Geteuid()
	return failure(wire.Refused, "not_operator",
		fmt.Sprintf("only root and the daemon's own user, number %d, may %s; this is user number %d", own, to, c.peer.uid),
		"uid", c.peer.uid)
}

func alone() error {
	return failure(wire.Refused, "no_cluster", "this daemon is alone: cluster.bind is not set")
}
