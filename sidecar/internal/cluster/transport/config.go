package transport

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

// Config configures a Cluster. Names and required fields are validated by package config.
type Config struct {
	ID   string // cluster ID (see NameRule); nodes with a different ID are rejected
	Name string // node name; defaults to the name in the certificate, then the hostname

	Version string // the release that this node announces

	// Agent selects the agent role. An agent dials Servers, and ignores Join and the listen and
	// advertise addresses.
	Agent bool

	// IsTemporary marks an agent that serves no clients, so that servers do not miss it when it is gone.
	IsTemporary bool

	// Servers lists peer addresses (host:port) for an agent. A name may resolve to many.
	Servers []string

	// Dir is an existing directory that holds the node's address book, and pins a server's name. Empty
	// disables persistence.
	Dir string

	// Bind is the ip:port to listen on for gossip (TCP and UDP). Advertise is the host:port
	// announced to peers. It is required and is resolved once at startup; port 0 means the port of
	// Bind.
	Bind, Advertise string

	// PeerBind is the ip:port to listen on for peer connections (TCP). PeerAdvertise is the
	// host:port announced to peers. It defaults to the host of Advertise and the port of PeerBind.
	PeerBind, PeerAdvertise string

	Join []string // gossip addresses (host:port) of seed nodes, resolved repeatedly

	// SecretFile contains one secret per line, each at least 16 bytes long. The first is the
	// primary and all are accepted, which allows rolling rotation. The file must satisfy
	// fsutil.ReadSecret.
	SecretFile string

	// ReadSecret optionally replaces fsutil.ReadSecret, for SecretFile and TLSKey.
	ReadSecret func(path string) ([]byte, error)

	TLSCert, TLSKey, TLSCA string  // PEM files; set all three, or none to derive them from the secret
	TLSMode                TLSMode // applies if TLSCert is set

	// MaxFrame is the maximum request or response size in bytes. A connection uses the lower of its
	// two nodes' limits.
	MaxFrame int

	Log *slog.Logger

	tuneGossip       func(*memberlist.Config)                                     // optional test hook for gossip timing
	resolve          func(ctx context.Context, hostport string) ([]string, error) // optional test hook for DNS
	handshakeTimeout time.Duration                                                // optional test hook
}

const (
	minSecretSize = 16      // bytes; 128 bits of entropy if fully random
	minFrame      = 1 << 20 // bytes
	maxFrame      = 1 << 30 // bytes; must fit in the length field and in a 32-bit int
)

// NameRule describes the names that ValidName accepts.
const NameRule = "1 to 64 letters, digits, dots, underscores or hyphens"

// ValidName reports whether name is a valid cluster ID or node name. The character set is
// restricted because names appear in certificates, metrics and logs.
func ValidName(name string) bool {
	return name != "" && len(name) <= 64 &&
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-") == ""
}

// DefaultNodeName returns the short hostname, or "node" if that is not a valid name.
func DefaultNodeName() string {
	name, _ := os.Hostname()
	name, _, _ = strings.Cut(name, ".")
	if !ValidName(name) {
		return "node"
	}
	return name
}

// Preflight returns the error that Start would return, other than for a port that cannot be bound.
// It opens no socket and writes no file.
func Preflight(cfg Config) error {
	if err := cfg.check(); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

func (cfg *Config) check() error {
	creds, err := cfg.loadCredentials()
	if err != nil {
		return err
	}
	if _, err := cfg.parseSeeds(); err != nil || cfg.Agent {
		return err
	}
	_, advertise, err := cfg.resolveGossipAddrs()
	if err != nil {
		return err
	}
	if _, err := cfg.resolvePeerAddr(advertise, 0); err != nil {
		return err
	}
	if _, err := stateDir(cfg.Dir).checkName(creds.node); err != nil {
		return err
	}
	_, err = stateDir(cfg.Dir).loadBook(cfg.bookOwner())
	return err
}

// bookOwner names the cluster to which an address book belongs. An agent that is given other seeds
// may have been moved to another cluster with the same secret, so it must not return to the old one.
func (cfg *Config) bookOwner() string {
	if cfg.Agent {
		return cfg.ID + " at " + strings.Join(cfg.Servers, ",")
	}
	return cfg.ID
}

// parseSeeds returns the addresses that the node contacts first.
func (cfg *Config) parseSeeds() ([]string, error) {
	seeds := cfg.Join
	if cfg.Agent {
		seeds = cfg.Servers
	}
	for _, seed := range seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return nil, fmt.Errorf("seed %q: must be host:port", seed)
		}
	}
	return seeds, nil
}

func (cfg *Config) resolveGossipAddrs() (bind, advertise netip.AddrPort, err error) {
	if bind, err = netip.ParseAddrPort(cfg.Bind); err != nil {
		return bind, advertise, fmt.Errorf("bind %q: must be ip:port", cfg.Bind)
	}
	advertise, err = resolveAdvertiseAddr(cfg.Advertise, int(bind.Port()))
	return bind, advertise, err
}

// resolvePeerAddr returns the peer address to announce, given the announced gossip address.
func (cfg *Config) resolvePeerAddr(gossip netip.AddrPort, boundPort int) (netip.AddrPort, error) {
	return resolveAdvertiseAddr(cmp.Or(cfg.PeerAdvertise, net.JoinHostPort(gossip.Addr().String(), "0")), boundPort)
}

// resolveAdvertiseAddr resolves a host:port to announce to peers, replacing port 0 with boundPort.
func resolveAdvertiseAddr(addr string, boundPort int) (netip.AddrPort, error) {
	t, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("advertise %q: %w", addr, err)
	}
	ip, _ := netip.AddrFromSlice(t.IP)
	ip = ip.Unmap()
	if !ip.IsValid() || ip.IsUnspecified() {
		return netip.AddrPort{}, fmt.Errorf("advertise %q: address is not routable; specify one that peers can reach", addr)
	}
	return netip.AddrPortFrom(ip, uint16(cmp.Or(t.Port, boundPort))), nil
}
