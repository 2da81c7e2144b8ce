package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	gossipTimeout = 5 * time.Second // for memberlist's TCP streams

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
func (c *Cluster) startGossip(ctx context.Context, bind, advertise netip.AddrPort) (err error) {
	secrets := c.credentials.Load().secrets
	if c.keyring, err = memberlist.NewKeyring(nil, secrets[0].gossipKey); err != nil {
		return fmt.Errorf("configure gossip keyring: %w", err)
	}
	if err := c.setGossipKeys(secrets); err != nil {
		return err
	}
	network, err := c.listenForGossip(ctx, bind)
	if err != nil {
		return fmt.Errorf("start gossip on %s: %w", bind, err)
	}
	conf := memberlist.DefaultLANConfig()
	conf.Transport = network
	// memberlist ignores a known name at a new address until it declares the old one dead, so each
	// start uses a new name.
	conf.Name = fmt.Sprintf("%s-%08x", c.self.Node, rand.Uint32())
	conf.Label = c.cfg.ID
	conf.Keyring = c.keyring
	conf.BindPort = network.port()
	conf.AdvertiseAddr = advertise.Addr().String()
	conf.AdvertisePort = int(advertise.Port())
	conf.Logger = log.New(memberlistLog{c.limitedLog}, "", 0)
	conf.TCPTimeout = gossipTimeout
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
	node, _, _ := strings.Cut(n.Name, "-")
	a := Address{Node: node, Name: m.Name, Addr: m.Addr, Gossip: n.Address()}
	err := a.parseServer()
	return a, err
}

// NotifyJoin implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyJoin(n *memberlist.Node) {
	a, err := g.parseNode(n) // NotifyAlive already logged any error
	if err != nil {
		return
	}
	if a.ID == g.self.ID {
		if a.Addr != g.self.Addr {
			g.limitedLog.Warn("gossip reports this server's name at another address; give each server its own cluster.name",
				"name", a.Name, "address", a.Addr)
		}
		return
	}
	g.cfg.Log.Info("gossip reports node up", "node", a.Node, "name", a.Name, "address", a.Addr)
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.discovered) < maxAlive {
		g.discovered[n.Name] = a
		g.notifyChange()
	}
}

// NotifyUpdate implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyUpdate(n *memberlist.Node) { g.NotifyJoin(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (g gossipDelegate) NotifyLeave(n *memberlist.Node) {
	g.cfg.Log.Info("gossip reports node down", "node", n.Name)
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.discovered, n.Name)
	g.notifyChange()
}

// NotifyAlive implements memberlist.AliveDelegate. It returns an error, which makes memberlist
// ignore the node, if the metadata is invalid.
func (g gossipDelegate) NotifyAlive(n *memberlist.Node) error {
	_, err := g.parseNode(n)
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
