package replica

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
)

// aliveTicks is how long a server counts as alive after its last packet. Servers send at least one
// packet per tick. Liveness only decides when work is attempted, never who is a member.
const aliveTicks = 3

// StatusDelay is how long it takes for the failure or restart of a server to be reflected by
// Engine.CheckSafeToStop on the others.
const StatusDelay time.Duration = (aliveTicks + 1) * Tick

// HangDetectionDelay is the same for a server that starts to hang, while the others are fast.
const HangDetectionDelay = minHang + StatusDelay

// maxIdleOutboxBytes is the capacity above which a send buffer is not reused.
const maxIdleOutboxBytes = 256 << 10

// maxSharedDataBytes is how much of its entries a server may be sent in one packet with heartbeats.
const maxSharedDataBytes = 16 << 10

// dataMessage is an append or a snapshot chunk. The appends of a group have a stream of their own,
// so that they stay in order without delaying other groups. So do its snapshot chunks.
type dataMessage struct {
	append envelope
	chunk  *item // if set, append is not
}

func (m *dataMessage) size() int {
	if m.chunk != nil {
		return snapshotChunkBytes
	}
	return m.append.dataSize()
}

// peer is this server's view of another server.
type peer struct {
	id            uint64
	header        packetHeader // of its latest packet
	encodedHeader []byte       // lets handlePacket skip decoding an unchanged header
	lastContact   int64        // ms; 0 if there was none
	answeredPing  int64        // send time of the latest ping that it has answered, ms; 0 if none
	health        health

	outbox []byte        // encoded parts of the next packet
	data   []dataMessage // to be sent with or after it
	due    bool          // send a packet, even an empty one
}

// peer returns the state of a server, creating it if necessary.
func (e *Engine) peer(id uint64) *peer {
	for _, p := range e.peers {
		if p.id == id {
			return p
		}
	}
	p := &peer{id: id}
	e.peers = append(e.peers, p)
	return p
}

// headerOf returns what a server, which may be this one, last reported about itself.
func (e *Engine) headerOf(id uint64) packetHeader {
	if id == e.id {
		return e.header
	}
	return e.peer(id).header
}

// nameOf returns the name of a server for logs and errors.
func (e *Engine) nameOf(id uint64) string {
	if server, ok := e.members.Server(id); ok {
		return server.Name
	}
	if name := e.headerOf(id).Name; name != "" {
		return name
	}
	return fmt.Sprintf("%016x", id)
}

func (e *Engine) isAlive(id uint64) bool { return e.hadContactWithin(id, aliveTicks) }

func (e *Engine) isOnLiveServer(replica uint64) bool { return e.isAlive(membership.ServerOf(replica)) }

// isReachable tolerates as much silence as the longest election timeout.
func (e *Engine) isReachable(id uint64) bool { return e.hadContactWithin(id, 2*electionTicks) }

func (e *Engine) hadContactWithin(id uint64, ticks int64) bool {
	return id == e.id || e.cfg.Clock()-e.peer(id).lastContact < ticks*Tick.Milliseconds()
}

// refreshHeader updates the header of this server's packets.
func (e *Engine) refreshHeader() {
	header := packetHeader{
		ClusterUUID: e.members.UUID, MembershipVersion: e.members.Version,
		Name: e.cfg.Name, Zone: e.cfg.Zone, Replicas: e.cfg.Replicas, MaxDelayMillis: e.maxDelay.value(),
	}
	if e.cfg.FsyncLatency != nil {
		header.FsyncMillis = e.cfg.FsyncLatency().Milliseconds()
	}
	set := func(flag serverFlags, enabled bool) {
		if enabled {
			header.Flags |= flag
		}
	}
	set(flagIneligible, !e.isEligibleToLead())
	set(flagDraining, e.draining)
	set(flagHasStandaloneData, e.hasStandaloneData())
	set(flagReceivingSnapshot, e.ticks < e.receivingUntilTick)
	set(flagCatchingUp, !e.hasCaughtUp)
	set(flagHasQuarantine, e.hasQuarantine)
	awaiting := e.countGroups((*group).awaitsOperator)
	set(flagAwaitsOperator, awaiting > 0)
	if header.Flags&^e.header.Flags&flagAwaitsOperator != 0 {
		e.cfg.Log.Error("groups cannot resume without an operator; see coatcheck members",
			"groups", awaiting)
	}
	if header != e.header {
		e.header = header
		e.encodedHeader = appendPacketHeader(nil, &header)
	}
}

// enqueue adds a control message to the next packet for a server. It does not retain m.
func (e *Engine) enqueue(to uint64, m *item) {
	p := e.preparePacket(to)
	p.outbox = appendItem(p.outbox, m)
}

// enqueueRaft adds a Raft message to the next packet for a server. It takes ownership of m.Message.
func (e *Engine) enqueueRaft(to uint64, m *envelope) {
	p := e.preparePacket(to)
	if m.GetType() == pb.MsgApp {
		p.data = append(p.data, dataMessage{append: *m})
		return
	}
	p.outbox = appendEnvelope(p.outbox, m)
}

// enqueueChunk adds a snapshot chunk to the next packets for a server. It takes ownership of m.
func (e *Engine) enqueueChunk(to uint64, m *item) {
	p := e.preparePacket(to)
	p.data = append(p.data, dataMessage{chunk: m})
}

// preparePacket makes a packet due for a server, first sending the current one if it is full.
func (e *Engine) preparePacket(to uint64) *peer {
	p := e.peer(to)
	if len(p.outbox) > maxPacketBytes>>e.cfg.failpoints.sizeShift && !e.sendsBlocked {
		e.sendPacket(p)
	}
	p.due = true
	return p
}

func (e *Engine) sendDuePackets() {
	for _, p := range e.peers {
		if p.due && !e.sendsBlocked {
			e.sendPacket(p)
		}
	}
}

func (e *Engine) sendPacket(p *peer) {
	e.packet = append(e.packet[:0], e.encodedHeader...)
	e.packet = append(e.packet, p.outbox...)
	if e.fitsInSharedPacket(p) {
		for i := range p.data {
			e.packet = appendEnvelope(e.packet, &p.data[i].append)
		}
		e.cfg.Send(p.id, e.packet)
	} else {
		e.cfg.Send(p.id, e.packet)
		e.sendData(p)
	}
	clear(p.data)
	p.data = p.data[:0]
	p.due = false
	p.outbox = p.outbox[:0]
	if cap(p.outbox) > maxIdleOutboxBytes {
		p.outbox = nil
		e.packet = nil
	}
}

func (e *Engine) fitsInSharedPacket(p *peer) bool {
	size := 0
	for i := range p.data {
		size += p.data[i].size()
	}
	return len(p.data) == 0 || size <= maxSharedDataBytes && !e.cfg.IsCongested(p.id)
}

func (e *Engine) sendData(p *peer) {
	for i := range p.data {
		if m := &p.data[i]; m.chunk != nil {
			e.cfg.SendData(p.id, byte(Groups+m.chunk.Group), [][]byte{e.encodedHeader, appendItem(nil, m.chunk)})
		} else {
			e.cfg.SendData(p.id, byte(m.append.group), appendEnvelopeParts([][]byte{e.encodedHeader}, &m.append))
		}
	}
}

func (e *Engine) handlePacket(from uint64, packet []byte) error {
	var first replicapb.PacketPart
	rest, err := first.Consume(packet)
	if err != nil {
		return fmt.Errorf("%w: packet: %w", errMalformed, err)
	}
	p := e.peer(from)
	if err := e.handlePacketHeader(p, first.Header); err != nil {
		return err
	}
	// The logs of separately bootstrapped clusters reuse the same indexes and terms.
	if e.belongsToOtherCluster(p) {
		return nil
	}
	if !e.isAlive(from) {
		e.changedTick = e.ticks
	}
	p.lastContact = e.cfg.Clock()
	return forEachPart(rest, func(part *replicapb.PacketPart) error { return e.handlePacketPart(from, part, len(packet)) })
}

func (e *Engine) handlePacketHeader(p *peer, encoded []byte) error {
	if encoded == nil {
		return fmt.Errorf("%w: packet has no header", errMalformed)
	}
	if bytes.Equal(encoded, p.encodedHeader) {
		return nil
	}
	var header packetHeader
	if _, err := decodeMessage(encoded, &header); err != nil {
		return err
	}
	previousUUID := p.header.ClusterUUID
	p.header = header
	p.encodedHeader = slices.Clone(encoded)
	if header.ClusterUUID == previousUUID {
		return nil
	}
	switch {
	case e.belongsToOtherCluster(p):
		e.cfg.Log.Error("ignoring server of another cluster; stop the obsolete servers and delete their data directories",
			"server", header.Name, "server_uuid", header.ClusterUUID, "local_uuid", e.members.UUID)
	case e.hasStandaloneData() && header.ClusterUUID != "":
		e.cfg.Log.Error("cannot join the cluster with existing data; empty the data directory, or stop the cluster's servers",
			"server", header.Name, "server_uuid", header.ClusterUUID)
	}
	return nil
}

func (e *Engine) belongsToOtherCluster(p *peer) bool {
	return e.members.Exists() && p.header.ClusterUUID != "" && p.header.ClusterUUID != e.members.UUID
}

func (e *Engine) handlePacketPart(from uint64, part *replicapb.PacketPart, packetSize int) error {
	switch {
	case part.Raft != nil:
		m, err := decodeEnvelope(part.Raft, packetSize)
		if err != nil {
			return err
		}
		g := &e.groups[m.group]
		g.run(func() { g.step(from, m) })
	case part.Item != nil:
		var m item
		if _, err := decodeMessage(part.Item, &m); err != nil {
			return err
		}
		e.handleItem(from, &m)
	}
	return nil
}

func (e *Engine) handleItem(from uint64, m *item) {
	switch {
	case m.Ping != nil:
		e.enqueue(from, &item{Pong: m.Ping})
	case m.Pong != nil:
		p := e.peer(from)
		p.answeredPing = min(max(p.answeredPing, m.Pong.SentAt), e.cfg.Clock())
	case m.Membership != nil:
		e.adoptMembership(*m.Membership)
	case e.members.Exists():
		g := &e.groups[m.Group]
		g.run(func() { g.handleItem(from, m) })
	}
}

func (g *group) handleItem(from uint64, m *item) {
	switch {
	case m.Leadership != nil:
		g.handleLeadershipNotice(from, m.Leadership)
	case m.Invite != nil:
		g.handleInvite(from, m.Invite)
	case m.Accept != nil:
		g.handleAccept(from, m.Accept)
	case m.Evict != nil:
		g.evict(*m.Evict)
	case m.SnapshotRequest != nil:
		g.handleSnapshotRequest(from, m.SnapshotRequest)
	case m.SnapshotChunk != nil:
		g.handleSnapshotChunk(from, m.SnapshotChunk)
	case m.Checksum != nil:
		g.handleChecksumReport(m.Checksum)
	case m.Report != nil:
		g.recordReport(from, *m.Report)
	case m.Rebuild != nil:
		g.handleRebuildRequest(m.Rebuild)
	}
}
