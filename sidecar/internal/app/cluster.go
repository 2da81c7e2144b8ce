package app

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// clusterNode holds the components that make this daemon a server or an agent.
type clusterNode struct {
	*cluster.Node

	cfg   config.Cluster
	peers *transport.Cluster
	stop  func() // nil until the node has started

	isInitializing bool // the server started during coatcheck cluster init
}

// waiterPollInterval is how often a blocked request rechecks its key, in case a wakeup from another
// node was lost.
const waiterPollInterval = time.Second

// responseMemoryTimeout bounds the wait for memory when responding to a forwarded request. It must
// be shorter than the forwarding node's 2 s request timeout.
const responseMemoryTimeout = time.Second

// connectPeers starts the cluster transport and creates the node, which neither votes nor serves
// requests until startClusterNode.
func (b *backend) connectPeers() error {
	cfg := b.cfg.Cluster
	n := &clusterNode{cfg: cfg, isInitializing: cfg.IsServer() && b.marker.Stage == marker.Initializing}
	peerConfig := resource.TransportConfig(b.cfg, b.log)
	peerConfig.Version = b.version
	var server *replica.Config
	var err error
	if cfg.IsServer() {
		if server, err = b.prepareServer(peerConfig.Dir); err != nil {
			return err
		}
	} else if b.cfg.Data != "" {
		if err := journal.MakeDir(b.cfg.Data); err != nil {
			return fmt.Errorf("data directory %s: %w", b.cfg.Data, err)
		}
	}
	n.peers, err = transport.Start(peerConfig)
	if err != nil {
		return err
	}
	n.Node = cluster.NewNode(n.peers, server, cluster.Host{
		Reservation: b.newResponseReservation, Metrics: b.registry,
		Wake: func(keyspace command.Keyspace, session bool, key string) {
			b.locker.Wake(keyspace, session, key)
		},
		Contention: func(q contention.Query) contention.Sample { return b.locker.Contention().Sample(q) },
		Survey:     b.answerSurvey,
	}, b.log)
	b.node = n
	return nil
}

// prepareServer creates a server's directories, and returns the configuration of its replica engine.
func (b *backend) prepareServer(dir string) (*replica.Config, error) {
	if err := journal.MakeDir(b.cfg.Data); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create cluster directory: %w", err)
	}
	var seed [32]byte
	crand.Read(seed[:])
	return &replica.Config{
		Zone: b.cfg.Cluster.Zone, Replicas: b.cfg.Cluster.Replicas, VerifyInterval: b.cfg.Cluster.VerifyInterval,
		Probation: b.cfg.Cluster.Probation, MaxEntryBytes: resource.MaxEntryBytes(b.cfg),
		Store: b.store, Disk: clusterDisk{b}, Clock: b.clock.Now, Random: rand.NewChaCha8(seed),
		FsyncLatency: func() time.Duration { return b.journal.FsyncLatency() },
		Exit:         func() { os.Exit(1) },
		Log:          b.log, Metrics: b.registry,
	}, nil
}

// newResponseReservation returns the memory reservation for responding to a forwarded request.
// Tenants that are not configured on this node are charged to the default tenant.
func (b *backend) newResponseReservation(name string) tenant.Reservation {
	t := b.tenants.MustGet(config.DefaultTenant)
	for _, candidate := range b.tenants.All() {
		if candidate.Name == name {
			t = candidate
		}
	}
	return t.NewReservation(responseMemoryTimeout)
}

// clusterDisk stores the records of the replica engine in the journal.
type clusterDisk struct{ b *backend }

// Append implements replica.Disk.
func (d clusterDisk) Append(parts ...[]byte) { d.b.journal.AppendParts(parts...) }

// Flush implements replica.Disk.
func (d clusterDisk) Flush(then func()) bool { return d.b.journal.Flush(then) }

// startClusterNode must run after journal replay. It comes late in Start so that Stop transfers
// leadership while this node is still serving clients.
func (b *backend) startClusterNode() error {
	n := b.node
	if n == nil {
		return nil
	}
	stopNode := n.Start()
	stopMonitor := startBackground(func(ctx context.Context) { n.monitor(ctx, b.log) })
	n.stop = func() {
		stopMonitor()
		stopNode()
	}
	if n.Engine() != nil {
		b.onStop("leadership", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
			defer cancel()
			return n.Engine().Drain(ctx)
		})
	}
	b.onStop("background commits", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		n.FinishBackgroundCommits(ctx)
		return nil
	})
	b.onStop("read leases", func() error {
		n.ReturnReadLeases()
		return nil
	})
	return nil
}

const clusterMonitorInterval = time.Second

// monitor reports changes of the node's readiness to the log and to systemd.
func (n *clusterNode) monitor(ctx context.Context, log *slog.Logger) {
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
			log.Info("cluster readiness changed", "status", status)
			notifySystemd(log, "STATUS="+status)
		}
	}
}

// disconnect drains and closes the transport. A server remains a member.
func (n *clusterNode) disconnect() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	if n.cfg.IsAgent() {
		n.SayGoodbye()
	}
	n.peers.Drain(ctx)
	if n.stop != nil {
		n.stop()
	}
	return n.peers.Close()
}

// clusterAdmin returns the cluster administration API, or a nil interface in standalone mode.
func (b *backend) clusterAdmin() native.Cluster {
	if b.node == nil {
		return nil
	}
	return b.node
}
