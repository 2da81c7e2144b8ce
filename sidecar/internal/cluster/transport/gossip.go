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
	gossipTimeout  = 5 * time.Second // for memberlist's TCP streams
	lookupTimeout  = 3 * time.Second
	reclaimAfter   = time.Second // delay before a dead node's ID may move to a new address
	rejoinInterval = 10 * time.Second

	// maxAlive caps the number of addresses that an attacker who has the gossip secret but no
	// certificate can make this node dial.
	maxAlive = 4096
)

// nodeMetadata is the per-node payload that gossip distributes.
type nodeMetadata struct {
	Protocol string `json:"p"`
	Name     string `json:"n"`
	Addr     string `json:"a"`
}

// gossipDelegate implements memberlist's callbacks. They run with memberlist's locks held and must
// not call back into it.
type gossipDelegate struct{ *Cluster }

// startGossip starts memberlist without joining any node.
func (c *Cluster) startGossip(bind, advertise netip.AddrPort) (err error) {
	secrets := c.credentials.Load().secrets
	if c.keyring, err = memberlist.NewKeyring(nil, secrets[0].gossipKey); err != nil {
		return fmt.Errorf("configure gossip keyring: %w", err)
	}
	if err := c.setGossipKeys(secrets); err != nil {
		return err
	}
	conf := memberlist.DefaultLANConfig()
	conf.Name = c.self.Node
	conf.Label = c.cfg.ID
	conf.Keyring = c.keyring
	conf.BindAddr = bind.Addr().String()
	conf.BindPort = int(bind.Port())
	conf.AdvertiseAddr = advertise.Addr().String()
	conf.AdvertisePort = int(advertise.Port())
	conf.Logger = log.New(memberlistLog{c.limitedLog}, "", 0)
	conf.TCPTimeout = gossipTimeout
	conf.DeadNodeReclaimTime = reclaimAfter
	conf.EnableCompression = false // packets are small
	conf.Delegate = gossipDelegate{c}
	conf.Events = gossipDelegate{c}
	conf.Alive = gossipDelegate{c}
	if c.cfg.tuneGossip != nil {
		c.cfg.tuneGossip(conf)
	}
	if c.memberlist, err = memberlist.Create(conf); err != nil {
		return fmt.Errorf("start gossip on %s: %w", bind, err)
	}
	address := c.memberlist.LocalNode().Address() // has the actual port if port 0 was configured
	c.mu.Lock()
	defer c.mu.Unlock()
	c.self.Gossip = address
	return nil
}

// memberlistLog adapts memberlist's log to slog. It discards debug and info lines and lowers the
// rest by one level, because they usually mean only that a peer is down.
type memberlistLog struct{ *slog.Logger }

func (l memberlistLog) Write(line []byte) (int, error) {
	level, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
	text = bytes.TrimPrefix(text, []byte("memberlist: "))
	switch string(level) {
	case "[WARN]":
		l.Info("gossip event", "detail", string(text))
	case "[ERR]", "[ERROR]":
		l.Warn("gossip event", "detail", string(text))
	}
	return len(line), nil
}

// setGossipKeys replaces the keyring's keys. The first secret encrypts; all of them decrypt.
func (c *Cluster) setGossipKeys(secrets []secret) error {
	var errs []error
	for _, s := range secrets {
		errs = append(errs, c.keyring.AddKey(s.gossipKey))
	}
	errs = append(errs, c.keyring.UseKey(secrets[0].gossipKey))
	for _, key := range c.keyring.GetKeys() {
		if !slices.ContainsFunc(secrets, func(s secret) bool { return slices.Equal(s.gossipKey, key) }) {
			errs = append(errs, c.keyring.RemoveKey(key))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("configure gossip keyring: %w", err)
	}
	return nil
}

// parseNode validates a node's gossip metadata and returns its address.
func (g gossipDelegate) parseNode(n *memberlist.Node) (Address, error) {
	var m nodeMetadata
	if err := json.Unmarshal(n.Meta, &m); err != nil {
		return Address{}, errors.New("malformed node metadata")
	}
	if m.Protocol != protocol {
		return Address{}, fmt.Errorf("incompatible protocol version %.40q, expected %s", m.Protocol, protocol)
	}
	a := Address{Node: n.Name, Name: m.Name, Addr: m.Addr, Gossip: n.Address()}
	err := a.parse()
	return a, err
}

// NotifyJoin implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyJoin(n *memberlist.Node) {
	a, err := g.parseNode(n) // NotifyAlive already logged any error
	if err != nil || a.ID == g.self.ID {
		return
	}
	g.cfg.Log.Info("gossip reports node up", "node", a.Node, "name", a.Name, "address", a.Addr)
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.alive) < maxAlive {
		g.alive[a.ID] = a
	}
}

// NotifyUpdate implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyUpdate(n *memberlist.Node) { g.NotifyJoin(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyLeave(n *memberlist.Node) {
	g.cfg.Log.Warn("gossip reports node down", "node", n.Name)
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.alive, func(_ uint64, a Address) bool { return a.Node == n.Name })
}

// NotifyAlive implements memberlist.AliveDelegate. It returns an error, which makes memberlist
// ignore the node, if the metadata is invalid or the node ID is a duplicate.
func (g gossipDelegate) NotifyAlive(n *memberlist.Node) error {
	a, err := g.parseNode(n)
	if err == nil {
		g.mu.Lock()
		err = g.checkDuplicateID(a)
		g.mu.Unlock()
	}
	if err != nil {
		g.limitedLog.Error("rejected gossip from node", "node", n.Name, "gossip", n.Address(), "reason", err)
	}
	return err
}

// NodeMeta implements memberlist.Delegate.
func (g gossipDelegate) NodeMeta(int) []byte {
	return mustMarshal(nodeMetadata{protocol, g.self.Name, g.self.Addr})
}

// NotifyMsg implements memberlist.Delegate. Gossip carries no application messages.
func (gossipDelegate) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate.
func (gossipDelegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate.
func (gossipDelegate) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate.
func (gossipDelegate) MergeRemoteState([]byte, bool) {}

// rejoin contacts the seeds and all disconnected peers. memberlist eventually drops dead nodes, so
// a long partition would otherwise never heal.
func (c *Cluster) rejoin(ctx context.Context) {
	targets := make(map[string]bool)
	for _, seed := range c.cfg.Join {
		addrs, err := resolveAddrs(ctx, seed)
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("failed to resolve seed address", "join", seed, "error", err)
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
		// A live peer with a lower ID cannot dial this node until it has discovered it.
		targets[a.Gossip] = c.conns[id] == nil
	}
	for addr, wanted := range targets {
		if !wanted || addr == c.self.Gossip {
			continue
		}
		go func() { // untracked: Join cannot be canceled and must not delay Close
			if _, err := c.memberlist.Join([]string{addr}); err != nil && ctx.Err() == nil {
				c.cfg.Log.Info("failed to join node", "address", addr, "error", err)
			}
		}()
	}
}

// resolveAddrs resolves a host:port to all of its ip:port addresses.
func resolveAddrs(ctx context.Context, hostport string) (addrs []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return addrs, err
}
