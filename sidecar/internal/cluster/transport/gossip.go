package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	gossipTimeout = 5 * time.Second // for a TCP stream
	lookupTimeout = 3 * time.Second
	reclaimAfter  = time.Second // after a node died, before its id may have another address
	rejoinEvery   = 10 * time.Second

	// maxAlive limits the addresses to which a host that only knows the secret can make this host
	// connect.
	maxAlive = 4096
)

// meta is the information about a node that gossip carries.
type meta struct {
	Protocol string `json:"p"`
	Name     string `json:"n"`
	Addr     string `json:"a"`
}

// gossip receives the callbacks of memberlist. memberlist holds its locks meanwhile, and must not
// be called from there.
type gossip struct{ *Cluster }

// startGossip starts memberlist. It joins no other host yet.
func (c *Cluster) startGossip(bind, advertise netip.AddrPort) (err error) {
	secrets := c.trust.Load().secrets
	if c.ring, err = memberlist.NewKeyring(nil, secrets[0].gossipKey); err != nil {
		return fmt.Errorf("keys of gossip: %w", err)
	}
	if err := c.setKeys(secrets); err != nil {
		return err
	}
	conf := memberlist.DefaultLANConfig()
	conf.Name, conf.Label, conf.Keyring = c.self.Node, c.cfg.ID, c.ring
	conf.BindAddr, conf.BindPort = bind.Addr().String(), int(bind.Port())
	conf.AdvertiseAddr, conf.AdvertisePort = advertise.Addr().String(), int(advertise.Port())
	conf.Logger, conf.TCPTimeout = log.New(memberlistLog{c.limited}, "", 0), gossipTimeout
	conf.DeadNodeReclaimTime, conf.EnableCompression = reclaimAfter, false // packets are small
	conf.Delegate, conf.Events, conf.Alive = gossip{c}, gossip{c}, gossip{c}
	if c.cfg.tune != nil {
		c.cfg.tune(conf)
	}
	if c.list, err = memberlist.Create(conf); err != nil {
		return fmt.Errorf("start gossip on %s: %w", bind, err)
	}
	address := c.list.LocalNode().Address() // the port may be new
	c.mu.Lock()
	defer c.mu.Unlock()
	c.self.Gossip = address
	return nil
}

// memberlistLog writes memberlist's warnings and errors to the log. The other lines help only its
// authors. Its errors are warnings here, because often a host is just down.
type memberlistLog struct{ *slog.Logger }

func (l memberlistLog) Write(line []byte) (int, error) {
	level, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
	text = bytes.TrimPrefix(text, []byte("memberlist: "))
	switch string(level) {
	case "[WARN]":
		l.Info("gossip", "said", string(text))
	case "[ERR]", "[ERROR]":
		l.Warn("gossip", "said", string(text))
	}
	return len(line), nil
}

// setKeys makes the first secret's key encrypt. The keys of all given secrets decrypt, and all
// other keys are removed.
func (c *Cluster) setKeys(secrets []secret) error {
	var errs []error
	for _, s := range secrets {
		errs = append(errs, c.ring.AddKey(s.gossipKey))
	}
	errs = append(errs, c.ring.UseKey(secrets[0].gossipKey))
	for _, key := range c.ring.GetKeys() {
		if !slices.ContainsFunc(secrets, func(s secret) bool { return slices.Equal(s.gossipKey, key) }) {
			errs = append(errs, c.ring.RemoveKey(key))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("keys of gossip: %w", err)
	}
	return nil
}

// read returns what a node says about itself, or why it is ignored.
func (g gossip) read(n *memberlist.Node) (Address, error) {
	var m meta
	if err := json.Unmarshal(n.Meta, &m); err != nil {
		return Address{}, errors.New("its description cannot be read")
	}
	if m.Protocol != protocol {
		return Address{}, fmt.Errorf("it speaks %.40q, and this host speaks %s", m.Protocol, protocol)
	}
	a := Address{Node: n.Name, Name: m.Name, Addr: m.Addr, Gossip: n.Address()}
	err := a.parse()
	return a, err
}

// NotifyJoin is part of memberlist.EventDelegate.
func (g gossip) NotifyJoin(n *memberlist.Node) {
	a, err := g.read(n) // NotifyAlive has logged the error
	if err != nil || a.ID == g.self.ID {
		return
	}
	g.cfg.Log.Info("a host is alive", "node", a.Node, "name", a.Name, "peers", a.Addr)
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.alive) < maxAlive {
		g.alive[a.ID] = a
	}
}

// NotifyUpdate is part of memberlist.EventDelegate.
func (g gossip) NotifyUpdate(n *memberlist.Node) { g.NotifyJoin(n) }

// NotifyLeave is part of memberlist.EventDelegate.
func (g gossip) NotifyLeave(n *memberlist.Node) {
	g.cfg.Log.Warn("a host is not alive", "node", n.Name)
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.alive, func(_ uint64, a Address) bool { return a.Node == n.Name })
}

// NotifyAlive is part of memberlist.AliveDelegate. Its error makes memberlist ignore nodes that do
// not belong to the cluster.
func (g gossip) NotifyAlive(n *memberlist.Node) error {
	a, err := g.read(n)
	if err == nil {
		g.mu.Lock()
		err = g.checkCopy(a)
		g.mu.Unlock()
	}
	if err != nil {
		g.limited.Error("a host is kept out of the cluster", "node", n.Name, "gossip", n.Address(), "reason", err)
	}
	return err
}

// NodeMeta is part of memberlist.Delegate.
func (g gossip) NodeMeta(int) []byte { return encode(meta{protocol, g.self.Name, g.self.Addr}) }

// NotifyMsg is part of memberlist.Delegate. Gossip carries no messages of this program.
func (gossip) NotifyMsg([]byte) {}

// GetBroadcasts is part of memberlist.Delegate.
func (gossip) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState is part of memberlist.Delegate.
func (gossip) LocalState(bool) []byte { return nil }

// MergeRemoteState is part of memberlist.Delegate.
func (gossip) MergeRemoteState([]byte, bool) {}

// rejoin tries to join the seeds and the dead hosts. Without it, two halves of a cluster that were
// separated for long would not find each other, because memberlist forgets dead hosts.
func (c *Cluster) rejoin(ctx context.Context) {
	targets := make(map[string]bool)
	for _, seed := range c.cfg.Join {
		addrs, err := lookup(ctx, seed)
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("a host to join cannot be looked up", "join", seed, "error", err)
		}
		for _, addr := range addrs {
			targets[addr] = true
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.book {
		targets[a.Gossip] = true
	}
	for id, a := range c.alive {
		// A host with a lower id connects only when it has heard of this host.
		targets[a.Gossip] = c.conns[id] == nil
	}
	for addr, wanted := range targets {
		if !wanted || addr == c.self.Gossip {
			continue
		}
		go func() { // it may wait for longer than Close
			if _, err := c.list.Join([]string{addr}); err != nil && ctx.Err() == nil {
				c.cfg.Log.Info("a host cannot be joined", "address", addr, "error", err)
			}
		}()
	}
}

// lookup returns the ip:port addresses of a host:port.
func lookup(ctx context.Context, hostport string) (all []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for _, ip := range ips {
		all = append(all, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return all, err
}
