package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// Probes test the firewall between a cluster and a host that is about to become a server. Each has a
// random ID, which the nodes learn over an authenticated connection.
//
// A datagram is never answered, and leaves from an ephemeral port. A stateful firewall would let an
// answer through a closed port, and a stateless one would drop it although gossip works.

// probePrefix starts the datagram of a probe. No packet of memberlist starts with a letter.
const probePrefix = "coatcheck probe "

// datagramInterval separates the repetitions of a datagram, which may be lost.
const datagramInterval = 50 * time.Millisecond

// SendProbe sends a datagram with the given text to addr, and repeats it until ctx is done. It ignores
// errors, because only the receiver can tell whether the path works.
func SendProbe(ctx context.Context, addr, text string) {
	runPeriodically(ctx, datagramInterval, func() {
		if nc, err := new(net.Dialer).DialContext(ctx, "udp", addr); err == nil {
			io.WriteString(nc, probePrefix+text)
			nc.Close()
		}
	})
}

// AwaitProbe reports whether a datagram with the given ID reaches this server's gossip port before ctx
// is done.
func (c *Cluster) AwaitProbe(ctx context.Context, id string) bool {
	received, markReceived := context.WithCancel(context.Background())
	defer markReceived()
	c.mu.Lock()
	c.probes[id] = markReceived
	c.mu.Unlock()
	select {
	case <-received.Done():
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.probes, id)
	return received.Err() != nil
}

func (c *Cluster) receiveProbe(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if markReceived := c.probes[id]; markReceived != nil {
		markReceived()
	}
}

// ReachesProbeListener reports whether a TCP connection to addr leads to the ProbeListener with the
// given ID.
func ReachesProbeListener(ctx context.Context, addr, id string) bool {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer nc.Close()
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	defer stop()
	answer := make([]byte, len(id))
	_, err = io.ReadFull(nc, answer)
	return err == nil && string(answer) == id
}

// ProbeListener occupies the ports of a future server.
type ProbeListener struct {
	id      string
	sockets []io.Closer
	senders sync.Map // the names in the datagrams that have arrived
}

// ListenForProbes opens a server's three ports. The caller must close the result.
func ListenForProbes(id, gossipAddr, peerAddr string) (*ProbeListener, error) {
	l := &ProbeListener{id: id}
	for _, addr := range []string{gossipAddr, peerAddr} {
		tcp, err := net.Listen("tcp", addr)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.sockets = append(l.sockets, tcp)
		go l.answerConnections(tcp)
	}
	udp, err := net.ListenPacket("udp", gossipAddr)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	l.sockets = append(l.sockets, udp)
	go l.recordSenders(udp)
	return l, nil
}

func (l *ProbeListener) answerConnections(tcp net.Listener) {
	for {
		nc, err := tcp.Accept()
		if err != nil {
			return
		}
		io.WriteString(nc, l.id)
		nc.Close()
	}
}

func (l *ProbeListener) recordSenders(udp net.PacketConn) {
	buffer := make([]byte, 256)
	for {
		size, _, err := udp.ReadFrom(buffer)
		if err != nil {
			return
		}
		if name, ok := strings.CutPrefix(string(buffer[:size]), probePrefix+l.id); ok {
			l.senders.Store(name, true)
		}
	}
}

// HasDatagramFrom reports whether a datagram has arrived whose text is the ID, followed by name.
func (l *ProbeListener) HasDatagramFrom(name string) bool {
	_, ok := l.senders.Load(name)
	return ok
}

// Close releases the ports.
func (l *ProbeListener) Close() (err error) {
	for _, socket := range l.sockets {
		err = errors.Join(err, socket.Close())
	}
	return err
}
