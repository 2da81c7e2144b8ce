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

// hosts connects this daemon with the other hosts of its cluster.
type hosts struct {
	id       string // of the cluster
	peers    *transport.Cluster
	engine   *cluster.Engine
	executor *cluster.Executor
	marker   *shutdownMarker // nil without a data directory

	stopTicks func() // nil: there are none

	moving chan struct{} // holds one join or leave of an operator
	away   atomic.Bool   // an operator told this host to leave

	mu     sync.Mutex
	ending bool // the daemon stops, so the host does not come back; guarded by mu
}

// clusterDir is the directory of the cluster's own files in the data directory.
const clusterDir = "cluster"

// lookAgain is how often a waiting request checks its key again without a message about a change. A
// message from another host may be lost.
const lookAgain = time.Second

// answerMemoryTimeout is how long an answer to a client of another host waits for memory. The other
// host waits for the answer for 2 s.
const answerMemoryTimeout = time.Second

// systemdPatience is how much more start time the daemon asks systemd for, again and again, while
// it waits for the other hosts.
const systemdPatience = 30 * time.Second

// joinPeers connects this daemon to the other hosts of its cluster. It votes and answers requests
// only after joinGroups.
func (a *App) joinPeers(state *store.Store) error {
	cfg := a.cfg.Cluster
	dir := ""
	h := &hosts{id: cfg.ClusterID, moving: make(chan struct{}, 1)}
	var doubtful bool
	if a.cfg.Data != "" {
		if err := journal.MakeDir(a.cfg.Data); err != nil {
			return fmt.Errorf("data directory: %w", err)
		}
		dir = filepath.Join(a.cfg.Data, clusterDir)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("make the cluster's directory: %w", err)
		}
		h.marker = &shutdownMarker{path: filepath.Join(dir, "run"), bootID: machine()}
		if a.cfg.Journal.Fsync != "always" {
			var err error
			if doubtful, err = h.marker.markStarted(); err != nil {
				return err
			}
		}
	}
	var err error
	h.peers, err = transport.Start(transport.Config{
		ID: cfg.ClusterID, Name: cfg.Name, Dir: dir,
		Bind: cfg.Bind.Address, Advertise: cfg.Advertise.Address,
		PeerBind: cfg.PeerBind.Address, PeerAdvertise: cfg.PeerAdvertise.Address, Join: cfg.Join,
		SecretFile: cfg.SecretFile, TLSCert: cfg.TLSCert, TLSKey: cfg.TLSKey, TLSCA: cfg.TLSCA,
		MaxFrame: a.peerFrame(), Log: a.log,
	})
	if err != nil {
		return err
	}
	var disk cluster.Disk
	if a.cfg.Data != "" {
		disk = clusterDisk{a}
	}
	h.engine = cluster.New(cluster.Config{
		After: func(d time.Duration, f func()) { time.AfterFunc(d, f) },
		ID:    h.peers.Self().ID, Store: state, Disk: disk, Clock: a.clock.Now, Expect: cfg.BootstrapExpect,
		Doubtful: doubtful, Send: h.peers.Send, Hosts: h.book, Drop: h.peers.Drop,
		Log: a.log, Metrics: cluster.NewMetrics(a.registry),
	})
	h.executor = cluster.NewExecutor(cluster.Routing{
		Engine: h.engine, Call: h.peers.Call, Reservation: a.answersTo,
		Wake: func(space command.Keyspace, session bool, key string) { a.locker.Wake(space, session, key) },
	})
	a.hosts = h
	return nil
}

// book returns the address book for the engine.
func (h *hosts) book() (all []cluster.Host) {
	for _, x := range h.peers.Hosts() {
		all = append(all, cluster.Host{ID: x.ID, Connected: x.Connected, Replaced: x.Replaced})
	}
	return all
}

// answersTo returns a reservation for an answer to a client of a tenant on another host. A tenant
// that this host does not know shares the memory of the default one.
func (a *App) answersTo(name string) tenant.Reservation {
	t := a.tenants.MustGet(config.DefaultTenant)
	for _, own := range a.tenants.All() {
		if own.Name == name {
			t = own
		}
	}
	return t.NewReservation(answerMemoryTimeout)
}

// Serve is part of transport.Handler.
func (h *hosts) Serve(ctx context.Context, from uint64, question []byte, reply func([]byte, error)) {
	h.executor.Serve(ctx, from, question, reply)
}

// Receive is part of transport.Handler.
func (h *hosts) Receive(from uint64, packet []byte) { h.engine.Receive(from, packet) }

// clusterDisk stores the records of the cluster engine in the journal.
type clusterDisk struct{ a *App }

// Take is part of cluster.Disk.
func (d clusterDisk) Take(record []byte) { d.a.journal.Append(record) }

// Flush is part of cluster.Disk.
func (d clusterDisk) Flush(then func()) bool { return d.a.journal.Flush(then) }

// peerFrame returns the size of the largest message between hosts: the largest message of any
// client, plus the fields that hosts add.
func (a *App) peerFrame() int {
	const besides = 4 << 20
	return int(max(a.cfg.Limits.MaxFrame, a.cfg.Redis.MaxCommand, a.cfg.Redis.MaxReply)) + besides
}

// joinGroups starts the cluster engine after the stored data is loaded. It is one of the last steps
// of Start, so it is one of the first that Stop undoes: the other hosts take over while this host
// still serves its clients.
func (a *App) joinGroups() error {
	h := a.hosts
	if h == nil {
		return nil
	}
	h.engine.Start()
	h.peers.Handle(h)
	h.stopTicks = background(a.beat)
	a.onStop("leads", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		h.mu.Lock()
		h.ending = true
		h.mu.Unlock()
		return h.engine.Retire(ctx)
	})
	return nil
}

// beat calls the engine's Tick regularly until ctx ends.
func (a *App) beat(ctx context.Context) {
	h := a.hosts
	tick := time.NewTicker(cluster.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			h.engine.Tick()
			if h.marker != nil && h.marker.isUnclean() && !h.engine.Doubtful() {
				if err := h.marker.markRecovered(); err != nil {
					a.log.Warn("failed to record recovery from an unclean shutdown", "error", err)
				}
			}
		}
	}
}

// tellReady tells systemd when the daemon is ready. Without a cluster it is ready now. In a cluster
// it is ready when it can reach the leader of each group and its own copies are complete. Start
// does not wait for this, because the other hosts may not have started yet.
func (a *App) tellReady() error {
	if a.hosts == nil {
		a.serves(daemon.SdNotifyReady)
		return nil
	}
	stop := background(func(ctx context.Context) {
		if a.awaitPlace(ctx) == nil {
			a.serves(daemon.SdNotifyReady + "\nSTATUS=serves")
		}
	})
	a.onStop("waiting for the other hosts", func() error {
		stop()
		return nil
	})
	return nil
}

// awaitPlace returns nil when this host is ready in the cluster. While it waits for the other
// hosts, it asks systemd for more start time.
func (a *App) awaitPlace(ctx context.Context) error {
	look := time.NewTicker(cluster.Tick)
	defer look.Stop()
	for ticks := 0; ; ticks++ {
		err := a.hosts.engine.Ready()
		if err == nil {
			return nil
		}
		if ticks%10 == 1 {
			a.notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=waiting for the other hosts: %v",
				systemdPatience.Microseconds(), err))
		}
		if ticks == 10 {
			a.log.Info("waiting for the other hosts", "error", err)
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leavePeers closes the connections to the other hosts. This host stays a member if it has copies.
func (a *App) leavePeers() error {
	h := a.hosts
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	h.peers.Drain(ctx)
	if h.stopTicks != nil {
		h.stopTicks()
	}
	return h.peers.Close()
}

// machine returns the kernel's boot id, or "" if it cannot be read.
func machine() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}
