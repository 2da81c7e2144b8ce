package setup

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strings"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

// defaultGossipPort is memberlist's. The peer port is always the next one.
const defaultGossipPort = 7946

// serverAddress is the gossip address of a server.
type serverAddress struct{ netip.AddrPort }

func (a serverAddress) gossip() string { return a.String() }
func (a serverAddress) peer() string   { return netip.AddrPortFrom(a.Addr(), a.Port()+1).String() }

// parseAddress accepts an IP address or a host name, with an optional port.
func parseAddress(text string) (serverAddress, error) {
	if _, err := parseToken(text); err == nil { // the errors below would print it
		return serverAddress{}, errors.New(`that is a token, and not an address; "coatcheck cluster join" asks for it`)
	}
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.Trim(text, "[]"), fmt.Sprint(defaultGossipPort)
	}
	resolved, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(host, port))
	if err != nil {
		return serverAddress{}, fmt.Errorf("%q is not an address (%w); %s", text, err, describeAddresses())
	}
	ip := resolved.AddrPort().Addr().Unmap()
	isName := net.ParseIP(host) == nil
	switch {
	case !ip.IsValid(), ip.IsUnspecified(), isName && ip.IsLoopback(): // Debian resolves the hostname to 127.0.1.1
		return serverAddress{}, fmt.Errorf("other hosts cannot reach this one at %s; %s", resolved, describeAddresses())
	case resolved.Port == 0, resolved.Port == math.MaxUint16:
		return serverAddress{}, fmt.Errorf("%s: a server needs this port and the next; leave it out to use %d and %d", text, defaultGossipPort, defaultGossipPort+1)
	}
	return serverAddress{netip.AddrPortFrom(ip, uint16(resolved.Port))}, nil
}

// addressTowards returns the address from which this host reaches a server. It sends nothing.
func addressTowards(server string) (serverAddress, error) {
	nc, err := net.Dial("udp", server)
	if err != nil {
		return serverAddress{}, fmt.Errorf("find this host's address (pass --address): %w", err)
	}
	defer nc.Close()
	return serverAddress{netip.AddrPortFrom(nc.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), defaultGossipPort)}, nil
}

func describeAddresses() string {
	var usable []string
	addresses, _ := net.InterfaceAddrs() // only for advice
	for _, a := range addresses {
		if network, ok := a.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			usable = append(usable, network.IP.String())
		}
	}
	return "use one of this host's addresses: " + cmp.Or(strings.Join(usable, ", "), "it has none")
}

// listen occupies the ports that the daemon will need.
func (a serverAddress) listen(probeID string) (*transport.ProbeListener, error) {
	l, err := transport.ListenForProbes(probeID, a.gossip(), a.peer())
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("%s is not an address of this host; %s", a.Addr(), describeAddresses())
	case errors.Is(err, syscall.EADDRINUSE): // Docker Swarm also uses 7946
		return nil, fmt.Errorf("%w; stop that program, or give the address as ADDRESS:PORT to use that port and the next", err)
	}
	return l, err
}

// serverName returns the name for a new server.
func (h *host) serverName(requested string) (string, error) {
	name := cmp.Or(requested, h.cfg.Cluster.Name, transport.DefaultNodeName())
	if !transport.ValidName(name) {
		return "", fmt.Errorf("%q is not a valid name; use %s", name, transport.NameRule)
	}
	return name, nil
}

// serverSettings returns those of [cluster] that only a server has.
func serverSettings(name string, address serverAddress) []setting {
	return []setting{{"name", name}, {"bind", address.gossip()}, {"advertise", address.gossip()}, {"peer_bind", address.peer()}}
}
