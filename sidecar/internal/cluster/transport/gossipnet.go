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
)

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

func (n *gossipNetwork) deliverStream(nc net.Conn) {
	select {
	case n.streams <- limitGossipStream(nc):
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
	return limitGossipStream(nc), nil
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

// gossipStream is a connection that ends after maxGossipStream bytes.
type gossipStream struct {
	net.Conn
	limited io.Reader
}

func limitGossipStream(nc net.Conn) net.Conn {
	return gossipStream{Conn: nc, limited: io.LimitReader(nc, maxGossipStream)}
}

func (s gossipStream) Read(b []byte) (int, error) { return s.limited.Read(b) }
