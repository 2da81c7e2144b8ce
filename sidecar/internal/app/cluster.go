package app

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// clusterNode holds the components that make this daemon a server or an agent.
type clusterNode struct {
	*cluster.Node

	cfg    config.Cluster
	peers  *transport.Cluster
	marker *shutdownMarker // nil on an agent
	stop   func()          // nil until the node has started
}

// clusterDir is the subdirectory of the data directory that holds cluster state.
const clusterDir = "cluster"

// waiterPollInterval is how often a blocked request rechecks its key, in case a wakeup from another
// node was lost.
const waiterPollInterval = time.Second

// responseMemoryTimeout bounds the wait for memory when responding to a forwarded request. It must
// be shorter than the forwarding node's 2 s request timeout.
const responseMemoryTimeout = time.Second

// connectPeers starts the cluster transport and creates the node, which neither votes nor serves
// requests until startClusterNode.
func (a *App) connectPeers(state *store.Store) error {
	cfg := a.cfg.Cluster
	n := &clusterNode{cfg: cfg}
	peerConfig := a.transportConfig()
	var server *replica.Config
	var err error
	if cfg.IsServer() {
		dir := peerConfig.Dir
		n.marker = &shutdownMarker{path: filepath.Join(dir, "run"), bootID: readHostClocks().BootID}
		if server, err = a.prepareServer(dir, n.marker, state); err != nil {
			return err
		}
	}
	n.peers, err = transport.Start(peerConfig)
	if err != nil {
		return err
	}
	n.Node = cluster.NewNode(n.peers, server, cluster.Host{
		Reservation: a.newResponseReservation, Metrics: a.registry,
		Wake: func(keyspace command.Keyspace, session bool, key string) {
			a.locker.Wake(keyspace, session, key)
		},
	}, a.log)
	a.node = n
	return nil
}

func (a *App) transportConfig() transport.Config {
	cfg := a.cfg.Cluster
	var dir string
	if cfg.IsServer() {
		dir = filepath.Join(a.cfg.Data, clusterDir)
	}
	return transport.Config{
		ID: cfg.ClusterID, Name: cfg.Name, Dir: dir, Agent: cfg.IsAgent(), Servers: cfg.Servers,
		Bind: cfg.Bind.Address, Advertise: cfg.Advertise.Address,
		PeerBind: cfg.PeerBind.Address, PeerAdvertise: cfg.PeerAdvertise.Address, Join: cfg.Join,
		SecretFile: cfg.SecretFile, TLSCert: cfg.TLSCert, TLSKey: cfg.TLSKey, TLSCA: cfg.TLSCA,
		MaxFrame: a.maxPeerFrame(), Log: a.log,
	}
}

// prepareServer creates a server's directories, records the start in its shutdown marker, and
// returns the configuration of its replica engine.
func (a *App) prepareServer(dir string, marker *shutdownMarker, state *store.Store) (*replica.Config, error) {
	if err := journal.MakeDir(a.cfg.Data); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create cluster directory: %w", err)
	}
	var seed [32]byte
	crand.Read(seed[:])
	server := &replica.Config{
		Zone: a.cfg.Cluster.Zone, Replicas: a.cfg.Cluster.Replicas, VerifyInterval: a.cfg.Cluster.VerifyInterval,
		Store: state, Disk: clusterDisk{a}, Clock: a.clock.Now, Random: rand.NewChaCha8(seed),
		Log: a.log, Metrics: a.registry,
	}
	var err error
	if a.cfg.Journal.Fsync != "always" {
		server.UncleanShutdown, err = marker.markStarted()
	}
	return server, err
}

// newResponseReservation returns the memory reservation for responding to a forwarded request.
// Tenants that are not configured on this node are charged to the default tenant.
func (a *App) newResponseReservation(name string) tenant.Reservation {
	t := a.tenants.MustGet(config.DefaultTenant)
	for _, candidate := range a.tenants.All() {
		if candidate.Name == name {
			t = candidate
		}
	}
	return t.NewReservation(responseMemoryTimeout)
}

// clusterDisk stores the records of the replica engine in the journal.
type clusterDisk struct{ a *App }

// Append implements replica.Disk.
func (d clusterDisk) Append(record []byte) { d.a.journal.Append(record) }

// Flush implements replica.Disk.
func (d clusterDisk) Flush(then func()) bool { return d.a.journal.Flush(then) }

// maxPeerFrame returns the frame size limit between nodes: the largest client message plus room for
// the forwarding envelope.
func (a *App) maxPeerFrame() int {
	const envelopeBytes = 4 << 20
	return int(max(a.cfg.Limits.MaxFrame, a.cfg.Redis.MaxReply)) + envelopeBytes
}

// startClusterNode must run after journal replay. It comes late in Start so that Stop transfers
// leadership while this node is still serving clients.
func (a *App) startClusterNode() error {
	n := a.node
	if n == nil {
		return nil
	}
	stopNode := n.Start()
	stopMonitor := startBackground(a.monitorCluster)
	n.stop = func() {
		stopMonitor()
		stopNode()
	}
	if n.Engine() != nil {
		a.onStop("leadership", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
			defer cancel()
			return n.Engine().Drain(ctx)
		})
	}
	a.onStop("read leases", func() error {
		n.ReturnReadLeases()
		return nil
	})
	return nil
}

const clusterMonitorInterval = time.Second

// monitorCluster reports changes of the node's readiness to the log and to systemd, and records a
// server's recovery from an unclean shutdown.
func (a *App) monitorCluster(ctx context.Context) {
	n := a.node
	tick := time.NewTicker(clusterMonitorInterval)
	defer tick.Stop()
	reported := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		status := "ready"
		if err := n.CheckReady(); err != nil {
			status = "not ready: " + err.Error()
		}
		if status != reported {
			reported = status
			a.log.Info("cluster readiness changed", "status", status)
			a.notify("STATUS=" + status)
		}
		if n.marker != nil && n.marker.isUnclean() && !n.Engine().HasSuspectLogs() {
			if err := n.marker.markRecovered(); err != nil {
				a.log.Warn("failed to record recovery from an unclean shutdown", "error", err)
			}
		}
	}
}

// disconnectPeers drains and closes the transport. A server remains a member.
func (a *App) disconnectPeers() error {
	n := a.node
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	n.peers.Drain(ctx)
	if n.stop != nil {
		n.stop()
	}
	return n.peers.Close()
}
