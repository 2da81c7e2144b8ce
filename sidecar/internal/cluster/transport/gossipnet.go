package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// maxGossipStream bounds what is read from one connection, in bytes. The state of maxAlive nodes
	// fits. memberlist would buffer 20 MiB before authenticating them.
	maxGossipStream = 2 << 20
	maxGossipPacket = 64 << 10 // bytes

	// maxPortAttempts applies to port 0, for which the kernel's choice for TCP may be taken for UDP.
	maxPortAttempts = 10

	// encryptionVersion is the only one that nodes send, and that may reach memberlist. memberlist 0.7.0
	// does not authenticate that byte, and panics if a real message is replayed as version 0.
	encryptionVersion = 1
	streamHeaderSize  = 5 // the type and length that precede the version in a stream
)

// errGossipHeader names both causes, because the version's offset depends on the cluster ID.
var errGossipHeader = errors.New("gossip message has another cluster ID or encryption version")

// gossipNetwork implements memberlist.Transport. Unlike memberlist's own, it starts every TCP
// connection with the challenge.
type gossipNetwork struct {
	c       *Cluster
	ctx     context.Context // done when c is closed
	tcp     *net.TCPListener
	udp     *net.UDPConn
	streams chan net.Conn
	packets chan *memberlist.Packet
}

func (c *Cluster) listenForGossip(ctx context.Context, bind netip.AddrPort) (*gossipNetwork, error) {
	n := &gossipNetwork{c: c, ctx: ctx, streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}
	err := n.listen(bind)
	for attempt := 1; err != nil && bind.Port() == 0 && attempt < maxPortAttempts; attempt++ {
		err = n.listen(bind)
	}
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = n.Shutdown() }) // memberlist.Create may fail without calling it
	c.running.Go(func() { c.acceptLoop(ctx, n.tcp, n.deliverStream) })
	c.running.Go(n.receivePackets)
	return n, nil
}

func (n *gossipNetwork) listen(bind netip.AddrPort) (err error) {
	if n.tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bind)); err != nil {
		return err
	}
	if n.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(bind.Addr(), uint16(n.port())))); err != nil {
		n.tcp.Close()
	}
	return err
}

func (n *gossipNetwork) port() int { return n.tcp.Addr().(*net.TCPAddr).Port }

// labelSize is the size of the type, length and cluster ID that start every packet, and the dialer's
// side of a stream. memberlist discards a message with any other label before decrypting it.
func (n *gossipNetwork) labelSize() int { return 2 + len(n.c.cfg.ID) }

func (n *gossipNetwork) deliverStream(nc net.Conn) {
	select {
	case n.streams <- newGossipStream(nc, n.labelSize()+streamHeaderSize):
	case <-n.ctx.Done():
		nc.Close()
	}
}

// receivePackets passes on one packet at a time. memberlist authenticates it before queuing it.
func (n *gossipNetwork) receivePackets() {
	buffer := make([]byte, maxGossipPacket)
	for {
		size, from, err := n.udp.ReadFrom(buffer)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			n.c.limitedLog.Warn("gossip event", "detail", err.Error())
			sleep(n.ctx, acceptBackoff)
		case bytes.HasPrefix(buffer[:size], []byte(probePrefix)):
			n.c.receiveProbe(string(buffer[len(probePrefix):size]))
		case hasUnsupportedVersion(buffer[:size], n.labelSize()):
			n.c.limitedLog.Warn("gossip event", "detail", errGossipHeader.Error(), "from", from.String())
		case size > 0:
			select {
			case n.packets <- &memberlist.Packet{Buf: bytes.Clone(buffer[:size]), From: from, Timestamp: time.Now()}:
			case <-n.ctx.Done():
			}
		}
	}
}

// FinalAdvertiseAddr implements memberlist.Transport. Port 0 stands for the port that is bound.
func (n *gossipNetwork) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	address, err := netip.ParseAddr(ip)
	if port == 0 {
		port = n.port()
	}
	return address.AsSlice(), port, err
}

// WriteTo implements memberlist.Transport.
func (n *gossipNetwork) WriteTo(packet []byte, address string) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return time.Time{}, err
	}
	_, err = n.udp.WriteTo(packet, to)
	return time.Now(), err
}

// DialTimeout implements memberlist.Transport.
func (n *gossipNetwork) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	deadline := time.Now().Add(timeout)
	dialer := net.Dialer{Deadline: deadline}
	nc, err := dialer.DialContext(n.ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if err := runChallenge(n.ctx, nc, time.Until(deadline), n.c.credentials.Load().challengeListener); err != nil {
		return nil, err
	}
	return newGossipStream(nc, streamHeaderSize), nil
}

// PacketCh implements memberlist.Transport.
func (n *gossipNetwork) PacketCh() <-chan *memberlist.Packet { return n.packets }

// StreamCh implements memberlist.Transport.
func (n *gossipNetwork) StreamCh() <-chan net.Conn { return n.streams }

// Shutdown implements memberlist.Transport. It is idempotent.
func (n *gossipNetwork) Shutdown() error {
	n.tcp.Close()
	n.udp.Close()
	return nil
}

// gossipStream is a connection from which memberlist reads one message. It ends after maxGossipStream
// bytes, or at an unsupported encryption version.
type gossipStream struct {
	net.Conn
	limited       io.LimitedReader
	versionOffset int // in the unread input; negative once the version has been read
}

func newGossipStream(nc net.Conn, versionOffset int) *gossipStream {
	return &gossipStream{Conn: nc, limited: io.LimitedReader{R: nc, N: maxGossipStream}, versionOffset: versionOffset}
}

func (s *gossipStream) Read(b []byte) (int, error) {
	size, err := s.limited.Read(b)
	if hasUnsupportedVersion(b[:size], s.versionOffset) {
		s.limited.N = 0
		return 0, errGossipHeader
	}
	s.versionOffset -= size
	return size, err
}

// hasUnsupportedVersion is false if input does not include the offset.
func hasUnsupportedVersion(input []byte, offset int) bool {
	return offset >= 0 && offset < len(input) && input[offset] != encryptionVersion
}
