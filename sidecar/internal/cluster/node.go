package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Node is a server or an agent. It connects the transport, the routing table and, on a server, the
// replica engine. It is safe for concurrent use.
type Node struct {
	*Executor

	peers    *transport.Cluster
	log      *slog.Logger
	leases   *readlease.Holder // nil without a near cache
	newlyLed chan struct{}     // signals that this server has become a leader

	verifiedGroups atomic.Int64 // see VerifyProgress
	hasStaleCache  atomic.Bool  // see AcceptDataLoss
}

// NewNode returns a node on a running transport. server is nil for an agent; NewNode fills in its
// name and its callbacks. The node neither votes nor serves other nodes until Start.
func NewNode(peers *transport.Cluster, server *replica.Config, host Host, log *slog.Logger) *Node {
	n := &Node{peers: peers, log: log, newlyLed: make(chan struct{}, 1)}
	var engine *replica.Engine
	if server != nil {
		cfg := *server
		cfg.Name = peers.Self().Name
		cfg.Send = func(to uint64, packet []byte) { peers.Send(to, topicPacket, packet) }
		cfg.SendData = func(to uint64, stream byte, packet [][]byte) { peers.SendData(to, topicPacket, stream, packet) }
		cfg.IsCongested = peers.IsCongested
		cfg.SendLeases = n.sendLeaseResponse
		cfg.NameOfNode = n.nameOf
		cfg.ConnectedServers = n.connectedServers
		cfg.OnLeadership = n.signalLeadership
		engine = replica.New(cfg)
	}
	n.Executor = NewExecutor(ExecutorConfig{
		Self: peers.Self().ID, Sender: senderID(peers.Self().Name), Engine: engine, Call: peers.Call,
		Runtime: systemRuntime{}, Host: host, Log: log,
	})
	n.serverName = n.nameOf
	return n
}

// Engine returns the replica engine, or nil on an agent.
func (n *Node) Engine() *replica.Engine { return n.engine }

// connectedServers returns the other servers to which this node has a connection.
func (n *Node) connectedServers() (ids []uint64) {
	for _, m := range n.peers.Members() {
		if m.Connected && m.ID != n.self {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// nameOf returns the name of a server or an agent for messages, or else its ID.
func (n *Node) nameOf(id uint64) string {
	if name, ok := n.peers.NameOf(id); ok {
		return name
	}
	return formatID(id)
}

func (n *Node) signalLeadership() {
	select {
	case n.newlyLed <- struct{}{}:
	default:
	}
}

// Start starts the replicas, which must have been restored, and serves other nodes. stop halts the
// node's clocks and waits for its goroutines.
func (n *Node) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	if n.engine != nil {
		n.engine.Start()
		running.Go(func() { n.runEngine(ctx) })
	}
	n.peers.Handle(n)
	running.Go(func() { n.runRouting(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// pruneTicks is the interval at which former servers are removed from the address book.
const pruneTicks = 100

func (n *Node) runEngine(ctx context.Context) {
	ticker := time.NewTicker(replica.Tick)
	defer ticker.Stop()
	for ticks := 1; ; ticks++ {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		n.engine.Tick()
		if ticks%pruneTicks == 0 {
			n.pruneAddressBook()
		}
	}
}

// pruneAddressBook stops dialing the servers that are neither members nor hold replicas.
func (n *Node) pruneAddressBook() {
	status := n.engine.Status()
	if status.UUID == "" || status.Rebalancing > 0 {
		return
	}
	for _, m := range n.peers.Members() {
		if _, listed := status.Server(m.Name); !listed {
			n.peers.Drop(m.ID)
		}
	}
}

// runRouting drives the routing table. It has its own goroutine, so that sending to many agents
// does not delay Raft.
func (n *Node) runRouting(ctx context.Context) {
	ticker := time.NewTicker(replica.Tick)
	defer ticker.Stop()
	for ticks := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-n.newlyLed:
			n.broadcastView()
		case <-ticker.C:
			n.routes.Tick()
			n.Reroute()
			n.renewReadLeases()
			ticks++
			if n.engine != nil && ticks%routing.HeartbeatTicks == 0 {
				n.broadcastView()
			}
		}
	}
}

func (n *Node) broadcastView() {
	view := n.routes.UpdateLocal(n.engine.LocalState())
	n.Reroute()
	encoded := command.AppendCBOR(nil, &view)
	for _, id := range n.connectedServers() {
		n.peers.Send(id, topicView, encoded)
	}
	for _, agent := range n.peers.Agents() {
		n.peers.Send(agent.ID, topicView, encoded)
	}
}

// Batch implements transport.Handler.
func (n *Node) Batch(deliver func(transport.Receiver)) {
	if n.engine == nil {
		deliver(batchReceiver{Node: n})
		return
	}
	n.engine.Batch(func(b *replica.Batch) { deliver(batchReceiver{Node: n, batch: b}) })
}

// batchReceiver is a Node while it handles the frames of one read.
type batchReceiver struct {
	*Node
	batch *replica.Batch // nil on an agent
}

// Receive implements transport.Receiver. It ignores topics that a newer version has added.
func (n batchReceiver) Receive(from uint64, topic byte, body []byte) {
	var err error
	switch {
	case topic == topicLeaseRequest:
		err = n.receiveLeaseRequest(from, body)
	case !membership.IsServer(from):
	case topic == topicPacket && n.engine != nil:
		n.batch.Receive(from, body)
	case topic == topicView:
		err = n.receiveView(from, body)
	case topic == topicLeaseResponse:
		err = n.receiveLeaseResponse(from, body)
	}
	if err != nil {
		n.log.Warn("dropped malformed message", "node", n.nameOf(from), "topic", topic, "error", err)
	}
}

func (n *Node) receiveView(from uint64, body []byte) error {
	var view routing.View
	if _, err := decodeMessage(body, &view); err != nil {
		return err
	}
	n.routes.Update(from, view)
	n.Reroute()
	return nil
}

// Serve implements transport.Receiver.
func (n batchReceiver) Serve(ctx context.Context, from uint64, request []byte, reply func([]byte, error)) {
	switch kind, body := splitKind(request); {
	case kind == requestAdmin && n.engine != nil:
		go func() { reply(n.serveAdmin(body)) }()
	case kind == requestContention:
		go func() { reply(n.serveContention(ctx, body)) }()
	case kind == requestSurvey:
		go func() { reply(n.serveSurvey(ctx, body)) }()
	case kind == requestGoodbye:
		n.peers.ExpectDeparture(from)
		reply(nil, nil)
	case kind == requestRelease:
		reply(nil, n.receiveLeaseRequest(from, body))
	default:
		n.Executor.Serve(ctx, n.batch, from, request, reply)
	}
}

var errNoServer = command.Unavailablef("no server is reachable; check cluster.servers and the secret")

// CheckReady returns nil if the node should receive traffic: most groups are available through it
// and, on a server that has just started, the replicas have caught up. A few unavailable groups do
// not count, because they affect all nodes alike and a load balancer would drop the whole site.
func (n *Node) CheckReady() error {
	if n.engine != nil {
		if err := n.engine.CheckCaughtUp(n.routes.IsAvailable); err != nil {
			return err
		}
	} else if len(n.routes.Reachable()) == 0 {
		return errNoServer
	}
	if unavailable := n.routes.CountUnavailable(); 2*unavailable >= membership.Groups {
		return fmt.Errorf("%d of %d groups have no leader reachable from this node", unavailable, membership.Groups)
	}
	return nil
}

// CheckSafeToStop returns nil if stopping this node leaves every group with a quorum.
func (n *Node) CheckSafeToStop() error {
	if n.engine == nil {
		return nil
	}
	return n.engine.CheckSafeToStop()
}
