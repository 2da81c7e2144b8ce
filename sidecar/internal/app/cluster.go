package app

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// clusterNode holds the components that make this daemon a cluster member.
type clusterNode struct {
	id       string // cluster ID
	peers    *transport.Cluster
	engine   *cluster.Engine
	executor *cluster.Executor
	marker   *shutdownMarker // nil without a data directory

	stopTicker func() // nil until the engine has started

	membershipChange chan struct{} // semaphore that allows one Join or Leave at a time
	leaving          atomic.Bool   // set by Leave

	mu       sync.Mutex
	stopping bool // prevents rejoining during shutdown; guarded by mu
}

// clusterDir is the subdirectory of the data directory that holds cluster state.
const clusterDir = "cluster"

// waiterPollInterval is how often a blocked request rechecks its key, in case a wakeup from another
// node was lost.
const waiterPollInterval = time.Second

// responseMemoryTimeout bounds the wait for memory when responding to a forwarded request. It must
// be shorter than the forwarding node's 2 s request timeout.
const responseMemoryTimeout = time.Second

// startTimeoutExtension is requested from systemd repeatedly while waiting for the cluster.
const startTimeoutExtension = 30 * time.Second

// connectPeers starts the cluster transport and creates the engine. The node neither votes nor
// serves requests until startClusterEngine.
func (a *App) connectPeers(state *store.Store) error {
	cfg := a.cfg.Cluster
	dir := ""
	n := &clusterNode{id: cfg.ClusterID, membershipChange: make(chan struct{}, 1)}
	var unclean bool
	if a.cfg.Data != "" {
		if err := journal.MakeDir(a.cfg.Data); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
		dir = filepath.Join(a.cfg.Data, clusterDir)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("create cluster directory: %w", err)
		}
		n.marker = &shutdownMarker{path: filepath.Join(dir, "run"), bootID: readBootID()}
		if a.cfg.Journal.Fsync != "always" {
			var err error
			if unclean, err = n.marker.markStarted(); err != nil {
				return err
			}
		}
	}
	var err error
	n.peers, err = transport.Start(transport.Config{
		ID: cfg.ClusterID, Name: cfg.Name, Dir: dir,
		Bind: cfg.Bind.Address, Advertise: cfg.Advertise.Address,
		PeerBind: cfg.PeerBind.Address, PeerAdvertise: cfg.PeerAdvertise.Address, Join: cfg.Join,
		SecretFile: cfg.SecretFile, TLSCert: cfg.TLSCert, TLSKey: cfg.TLSKey, TLSCA: cfg.TLSCA,
		MaxFrame: a.maxPeerFrame(), Log: a.log,
	})
	if err != nil {
		return err
	}
	var disk cluster.Disk
	if a.cfg.Data != "" {
		disk = clusterDisk{a}
	}
	n.engine = cluster.New(cluster.Config{
		After: func(d time.Duration, f func()) { time.AfterFunc(d, f) },
		ID:    n.peers.Self().ID, Store: state, Disk: disk, Clock: a.clock.Now, BootstrapExpect: cfg.BootstrapExpect,
		UncleanShutdown: unclean, Send: n.peers.Send, Nodes: n.addressBook, DropNode: n.peers.Drop,
		Log: a.log, Metrics: cluster.NewMetrics(a.registry),
	})
	n.executor = cluster.NewExecutor(cluster.Routing{
		Engine: n.engine, Call: n.peers.Call, Reservation: a.newResponseReservation,
		Wake: func(keyspace command.Keyspace, session bool, key string) {
			a.locker.Wake(keyspace, session, key)
		},
	})
	a.node = n
	return nil
}

// addressBook returns the peers known to the transport.
func (n *clusterNode) addressBook() (all []cluster.Node) {
	for _, peer := range n.peers.Members() {
		all = append(all, cluster.Node{ID: peer.ID, Connected: peer.Connected, Replaced: peer.Replaced})
	}
	return all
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

// Serve implements transport.Handler.
func (n *clusterNode) Serve(ctx context.Context, from uint64, request []byte, reply func([]byte, error)) {
	n.executor.Serve(ctx, from, request, reply)
}

// Receive implements transport.Handler.
func (n *clusterNode) Receive(from uint64, packet []byte) { n.engine.Receive(from, packet) }

// clusterDisk stores the records of the cluster engine in the journal.
type clusterDisk struct{ a *App }

// Append implements cluster.Disk.
func (d clusterDisk) Append(record []byte) { d.a.journal.Append(record) }

// Flush implements cluster.Disk.
func (d clusterDisk) Flush(then func()) bool { return d.a.journal.Flush(then) }

// maxPeerFrame returns the frame size limit between nodes: the largest client message plus room for
// the forwarding envelope.
func (a *App) maxPeerFrame() int {
	const envelopeBytes = 4 << 20
	return int(max(a.cfg.Limits.MaxFrame, a.cfg.Redis.MaxCommand, a.cfg.Redis.MaxReply)) + envelopeBytes
}

// startClusterEngine must run after journal replay. It comes late in Start so that Stop transfers
// leadership while this node is still serving clients.
func (a *App) startClusterEngine() error {
	n := a.node
	if n == nil {
		return nil
	}
	n.engine.Start()
	n.peers.Handle(n)
	n.stopTicker = startBackground(a.runTicker)
	a.onStop("leadership", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		n.mu.Lock()
		n.stopping = true
		n.mu.Unlock()
		return n.engine.Drain(ctx)
	})
	return nil
}

// runTicker drives the engine until ctx is canceled.
func (a *App) runTicker(ctx context.Context) {
	n := a.node
	tick := time.NewTicker(cluster.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			n.engine.Tick()
			if n.marker != nil && n.marker.isUnclean() && !n.engine.HasUncleanReplicas() {
				if err := n.marker.markRecovered(); err != nil {
					a.log.Warn("failed to record recovery from an unclean shutdown", "error", err)
				}
			}
		}
	}
}

// notifyWhenReady signals readiness to systemd. A standalone daemon is ready immediately; a cluster
// node is ready once it can reach every group's leader and its replicas have caught up. Start must
// not block on that, because the other nodes may not be running yet.
func (a *App) notifyWhenReady() error {
	if a.node == nil {
		a.announceReady(daemon.SdNotifyReady)
		return nil
	}
	stop := startBackground(func(ctx context.Context) {
		if a.awaitClusterReady(ctx) == nil {
			a.announceReady(daemon.SdNotifyReady + "\nSTATUS=serving")
		}
	})
	a.onStop("readiness notifier", func() error {
		stop()
		return nil
	})
	return nil
}

// awaitClusterReady blocks until the node is ready or ctx is canceled, extending systemd's start
// timeout meanwhile.
func (a *App) awaitClusterReady(ctx context.Context) error {
	ticker := time.NewTicker(cluster.Tick)
	defer ticker.Stop()
	for ticks := 0; ; ticks++ {
		err := a.node.engine.Ready()
		if err == nil {
			return nil
		}
		if ticks%10 == 1 {
			a.notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=waiting for the cluster: %v",
				startTimeoutExtension.Microseconds(), err))
		}
		if ticks == 10 {
			a.log.Info("waiting for the cluster", "error", err)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// disconnectPeers drains and closes the transport. A node that holds replicas remains a member.
func (a *App) disconnectPeers() error {
	n := a.node
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	n.peers.Drain(ctx)
	if n.stopTicker != nil {
		n.stopTicker()
	}
	return n.peers.Close()
}

// readBootID returns the kernel's boot ID, or "" if it is unavailable.
func readBootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}
