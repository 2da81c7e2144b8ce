package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// redundantReplicas is the smallest number that survives the loss of a server.
const redundantReplicas = 3

// visitOwnCluster connects to the cluster of this host's node.
func (h *host) visitOwnCluster(ctx context.Context) (*visitor, error) {
	t, err := h.currentToken()
	if err != nil {
		return nil, err
	}
	return h.visit(ctx, t)
}

// checkOwnsName detects a host that has joined under the same name since the checks.
func (j *joiner) checkOwnsName(ctx context.Context) error {
	v, err := j.visitOwnCluster(ctx)
	if err != nil {
		return err
	}
	defer v.close()
	name := j.cfg.Cluster.Name
	return poll(ctx, readyTimeout, func() error {
		if err := v.refresh(ctx); err != nil {
			return err
		}
		if p := v.profiles[name]; p == nil || p.Peer != j.cfg.Cluster.PeerBind.Address {
			return fmt.Errorf("the cluster's members are not connected to this host as %s", name)
		}
		return nil
	})
}

// takePlace changes the membership for a server that is up, and waits for its replicas.
func (j *joiner) takePlace(ctx context.Context) error {
	report, err := j.fetchStatus()
	if err != nil || report.Cluster == nil {
		return fmt.Errorf("this host has the settings of a server, but its daemon does not run as one; see %s", j.service().log)
	}
	name := report.Cluster.Name
	v, err := j.visitOwnCluster(ctx)
	if err == nil {
		defer v.close()
		err = j.addServer(ctx, v, name)
	}
	if ctx.Err() != nil {
		err = errInterrupted
	}
	if err != nil {
		return fmt.Errorf("%w\n%s serves its site from the cluster, but may hold no data yet. To continue, run this command again", err, name)
	}
	return nil
}

func (j *joiner) addServer(ctx context.Context, v *visitor, name string) error {
	change, isPossible := v.planGrowth(name)
	// Without this, configuration management would add a server again that an operator has removed.
	isNew := j.marker.Stage == marker.Adding || j.marker.JoinedAt == v.view.Version
	switch {
	case v.isMember(name):
	case !isNew:
		j.printf("%[1]s is running, but is not a member. To add it, run: coatcheck cluster add %[1]s", name)
		return nil
	case !isPossible:
		j.printf("%s forwards its requests to %s. There is no redundancy yet, because two servers are less safe than one.\n"+
			"Run \"sudo coatcheck cluster join --server\" on a third host. Any will do, such as the database's.\n"+
			"If a third server has joined already, but is down, run this command again when it is back.", name, v.members()[0])
		j.reportIdleServers(v, name)
		return j.finishAdding()
	default:
		if err := j.awaitConnection(ctx, v, change.AddSecond); err != nil {
			return err
		}
		j.printf("Adding %s.", strings.Join(change.Added(), " and "))
		if err := v.ChangeMembership(ctx, change); err != nil {
			return err
		}
	}
	if err := j.finishAdding(); err != nil {
		return err
	}
	return j.awaitReplicas(ctx, v, name)
}

func (j *joiner) finishAdding() error {
	if j.marker.Stage != marker.Adding {
		return nil
	}
	return j.finish()
}

// planGrowth returns the change that adds a server. There is none for the second, which would take the
// only replica of half the groups.
func (v *visitor) planGrowth(name string) (change membership.Change, isPossible bool) {
	change.Add = name
	members := v.members()
	if len(members) < redundantReplicas {
		change.Replicas = redundantReplicas
	}
	if len(members) > 1 {
		return change, true
	}
	for _, other := range v.runningServers() {
		if p := v.profiles[other]; other != name && !v.isMember(other) && p != nil && p.JoinedAt == v.view.Version {
			change.AddSecond = other
			return change, true
		}
	}
	return change, false
}

// reportIdleServers explains why the running servers that are no members have not been counted.
func (j *joiner) reportIdleServers(v *visitor, self string) {
	for _, name := range v.runningServers() {
		if name != self && !v.isMember(name) {
			j.printf("%[1]s was removed, or set up by hand, so it does not count. To use it, run \"coatcheck cluster add\" for %[1]s and %s, "+
				"and then \"coatcheck cluster set-replicas 3\".", name, self)
		}
	}
}

// awaitConnection tests the path to a server that may have joined since the ports were tested.
func (j *joiner) awaitConnection(ctx context.Context, v *visitor, other string) error {
	if other == "" {
		return nil
	}
	return poll(ctx, readyTimeout, func() error {
		report, err := j.fetchStatus("members", true)
		if err != nil {
			return err
		}
		if report.Cluster != nil && report.Cluster.Membership != nil {
			for _, server := range report.Cluster.Servers {
				if server.Name == other && server.Alive {
					return nil
				}
			}
		}
		return fmt.Errorf("%w, and on this host", closedPort("this host", other, "TCP", v.profiles[other].Peer))
	})
}

func (j *joiner) awaitReplicas(ctx context.Context, v *visitor, name string) error {
	err := poll(ctx, j.Wait, func() (err error) {
		if v.view, err = v.Status(ctx); err != nil {
			return err
		}
		if server, _ := v.view.Server(name); !v.isMember(name) || v.view.Rebalancing > 0 || server.Lagging > 0 {
			return fmt.Errorf("%d of %d groups are still moving; see coatcheck members", v.view.Rebalancing, membership.Groups)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("the change continues in the background: %w", err)
	}
	outcome := "There is no redundancy; see coatcheck cluster set-replicas --help."
	switch {
	case v.view.Replicas < redundantReplicas:
	case v.view.UnderReplicated > 0 && len(v.members()) > len(v.runningServers()):
		outcome = "Some are down; see coatcheck members."
	default:
		outcome = fmt.Sprintf("Each key is on %d of them, so the cluster survives the loss of any one.", v.view.Replicas)
	}
	j.printf("The servers are %s. %s", strings.Join(v.members(), ", "), outcome)
	return nil
}
