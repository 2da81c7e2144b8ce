package doctor

import (
	"cmp"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

const fixQuorum = "Start the stopped servers, and check the network and the shared secret. " +
	"If a quorum is lost permanently, see `coatcheck cluster accept-data-loss --help`."

func (d *daemon) checkCluster(c check) {
	m := d.members.Cluster
	switch {
	case d.status.Cluster == nil:
		c.pass("standalone (cluster.role)")
		return
	case d.membersErr != nil:
		c.fail("Check cluster.servers or cluster.join. "+fixQuorum, "the state of the servers is unknown: %v", d.membersErr)
		return
	case m.UUID == "" && m.RecoveryAdvice != "":
		c.fail(m.RecoveryAdvice, "no reachable server has a usable journal")
		return
	case m.UUID == "":
		c.fail("If `coatcheck cluster init` or `join` was interrupted, run it again. For a cluster that you set up by hand, start all servers, and "+
			"run `coatcheck cluster bootstrap NAME...`; to join one, run `coatcheck cluster add NAME` there.",
			"this node is not part of a bootstrapped cluster")
		return
	}
	before := len(c.report.Findings)
	if m.Leaderless > 0 {
		c.fail(cmp.Or(m.RecoveryAdvice, fixQuorum), "%d of %d groups have no leader reachable from this node", m.Leaderless, m.Groups)
	}
	for _, s := range m.Survivors {
		if s.QuorumLost {
			c.fail("Run `coatcheck members` for the details.", "groups %s have lost their quorum; the most recent data is on %s",
				s.Groups, cmp.Or(s.MostRecent, "no server"))
		}
	}
	for _, s := range m.Servers {
		checkServer(c, s, m.Replicas)
	}
	for _, agent := range m.VanishedAgents {
		c.warn("Check that host and its network. Its locks are held until their leases expire. If it is gone for good, this passes after ten minutes.",
			"agent %s at %s vanished %s ago without stopping cleanly", agent.Name, agent.IP, display.FormatMillis(agent.SinceMS))
	}
	if m.Replicas == 1 {
		c.warn("Run `coatcheck cluster join --server` on further hosts until there are three servers. If there are, run `coatcheck cluster set-replicas 3`.",
			"the cluster has no redundancy: each key is on one server, so its loss or restart is an outage")
	}
	if m.UnderReplicated > 0 {
		c.warn("Start or replace any stopped server, and stop no other until `coatcheck members` shows that all have caught up. "+
			"After a restart or a change of leader, this passes by itself.",
			"%d of %d groups have fewer than %d healthy replicas", m.UnderReplicated, m.Groups, m.Replicas)
	}
	checkVersions(c, m.Membership)
	if m.CriticalZone != "" {
		c.warn("Add servers in other zones with `coatcheck cluster add NAME`.", "the loss of zone %s would cost a group its quorum", m.CriticalZone)
	}
	if len(c.report.Findings) == before {
		c.pass("%d servers are up, and all %d groups have a leader and %d replicas", len(m.Servers), m.Groups, m.Replicas)
	}
}

func checkServer(c check, s status.Server, replicas int) {
	switch {
	case !s.Alive:
		c.warn(fmt.Sprintf("Start it, or run `coatcheck cluster replace %s NEW` if it is lost. "+
			"If it is running, look in its log for rejected connections, and compare the secrets, certificates and cluster.tls_mode.",
			s.Name), "server %s is down", s.Name)
	case s.State == "non-member" && replicas == 1: // adding it would only double the risk
	case s.State == "non-member":
		c.warn(fmt.Sprintf("Run `coatcheck cluster add %s`, or stop it.", s.Name), "server %s is running, but is not a member", s.Name)
	case s.AwaitsOperator:
		c.fail("Start all servers. If that does not help, see `coatcheck cluster accept-data-loss --help`.",
			"groups wait for an operator to resume them from server %s", s.Name)
	case s.FsyncMS >= slowFsyncMS:
		c.warn(fixSlowDisk, "fsync takes %d ms on server %s, and every write waits for it", s.FsyncMS, s.Name)
	case !s.Eligible:
		c.warn(fmt.Sprintf("Run coatcheck doctor on %s, and read its log.", s.Name), "server %s is draining or on probation, so it is not eligible for leadership", s.Name)
	}
}
