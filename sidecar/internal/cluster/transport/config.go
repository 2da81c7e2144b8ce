package transport

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/hashicorp/memberlist"
)

// Config is the configuration of a Cluster. Package config checks the names, and that the required
// settings are given.
type Config struct {
	ID   string // id of the cluster (see NameRule); hosts of other clusters are refused
	Name string // of this host, for people; default: the certificate's, else the host name
	Dir  string // existing directory for node id and address book; empty: none is kept

	// Bind is the ip:port for gossip, TCP and UDP. Advertise is the host:port at which other hosts
	// reach it. It is never guessed. A name is looked up once. Port 0 means the port of Bind.
	Bind, Advertise string

	// PeerBind is the ip:port for peer connections, TCP. PeerAdvertise is the host:port at which
	// other hosts reach it. Empty means the host of Advertise with the port of PeerBind.
	PeerBind, PeerAdvertise string

	Join []string // gossip host:port of some hosts; looked up each time

	// SecretFile has one secret a line, of 16 bytes or more. The first one is used and all are
	// accepted, so an operator can change the secret one host at a time. Only its owner may have
	// access to the file.
	SecretFile string

	TLSCert, TLSKey, TLSCA string // PEM files, all or none; none: made from the secret

	// MaxFrame is the size of the largest question or answer in bytes. Between two hosts
	// the smaller limit counts.
	MaxFrame int

	Log *slog.Logger

	tune func(*memberlist.Config) // makes gossip faster in tests; nil: no change
}

const (
	minSecret = 16      // bytes: 128 bits when each bit is random
	minFrame  = 1 << 20 // bytes
	maxFrame  = 1 << 30 // bytes: the length field has 32 bits, and an int may have only 32
)

// NameRule describes the names that ValidName accepts.
const NameRule = "1 to 64 of a-z A-Z 0-9 . _ -"

// ValidName reports whether a cluster or a node can have this name. The name is used in
// certificates, metrics and logs.
func ValidName(name string) bool {
	return name != "" && len(name) <= 64 &&
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-") == ""
}

// hostName returns the first part of the host's name, or "node" if that is not a valid name.
func hostName() string {
	name, _ := os.Hostname()
	name, _, _ = strings.Cut(name, ".")
	if !ValidName(name) {
		return "node"
	}
	return name
}

// advertised returns the ip:port of a host:port that other hosts are told.
func advertised(addr string, boundPort int) (netip.AddrPort, error) {
	t, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("advertise %q: %w", addr, err)
	}
	ip, _ := netip.AddrFromSlice(t.IP)
	ip = ip.Unmap()
	if !ip.IsValid() || ip.IsUnspecified() {
		return netip.AddrPort{}, fmt.Errorf("advertise %q: the other hosts cannot reach that, give this host's address", addr)
	}
	return netip.AddrPortFrom(ip, uint16(cmp.Or(t.Port, boundPort))), nil
}
