package transport

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
)

// Address says where a host is. Gossip, greetings and the address book on disk carry it as JSON.
type Address struct {
	ID     uint64 `json:"-"`      // kept in the data directory; without one, new at each start
	Node   string `json:"id"`     // ID as 16 hex digits
	Name   string `json:"name"`   // for people
	Addr   string `json:"addr"`   // ip:port of its peer connections
	Gossip string `json:"gossip"` // ip:port of its gossip
}

// parse sets ID. It returns an error for an address that no host of this program writes.
func (a *Address) parse() (err error) {
	if a.ID, err = strconv.ParseUint(a.Node, 16, 64); err != nil || len(a.Node) != 16 {
		return fmt.Errorf("%.40q is no node id", a.Node)
	}
	if !ValidName(a.Name) {
		return fmt.Errorf("%.80q is no name of a node", a.Name)
	}
	for _, addr := range []string{a.Addr, a.Gossip} {
		if _, err := netip.ParseAddrPort(addr); err != nil {
			return fmt.Errorf("%.80q is no ip:port", addr)
		}
	}
	return nil
}

// Host is this host, or a host that has proved over a connection that it belongs to the cluster.
type Host struct {
	Address
	Connected bool
	Alive     bool // it is connected, or gossip reports it as alive
	Replaced  bool // a connected host has its address, usually the same machine without its disk
}

// Self returns this host.
func (c *Cluster) Self() Address { return c.self }

// Hosts returns the address book with this host, sorted by ID.
func (c *Cluster) Hosts() []Host {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := []Host{{Address: c.self, Connected: true, Alive: true}}
	for id, a := range c.book {
		h := Host{Address: a, Connected: c.conns[id] != nil}
		_, seen := c.alive[id]
		h.Replaced = !h.Connected && c.isTaken(a.Gossip)
		h.Alive = h.Connected || seen && !h.Replaced
		all = append(all, h)
	}
	slices.SortFunc(all, func(a, b Host) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// isTaken reports whether this host or a connected host has a gossip address. The caller holds mu.
func (c *Cluster) isTaken(gossip string) bool {
	for _, co := range c.conns {
		if co.peer.Gossip == gossip {
			return true
		}
	}
	return gossip == c.self.Gossip
}

// Drop removes a host from the address book, unless it is connected. The host is added again when
// it connects.
func (c *Cluster) Drop(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[id] == nil {
		delete(c.book, id)
	}
}

// checkCopy returns an error if a live host at another address has the same node id. The caller
// holds mu.
func (c *Cluster) checkCopy(a Address) error {
	first, known := c.alive[a.ID]
	if co := c.conns[a.ID]; co != nil {
		first, known = co.peer.Address, true
	} else if a.ID == c.self.ID {
		first, known = c.self, true
	}
	if !known || first.Addr == a.Addr || first.Gossip == a.Gossip {
		return nil
	}
	return fmt.Errorf("node id %s is used by a host at %s, which is alive: was the data directory "+
		"copied? Empty the copy. A host that has moved can join when the others "+
		"have noticed that it left its old address", a.Node, first.Addr)
}

// save writes the address book to the disk if it differs from the saved one. It returns the book.
func (c *Cluster) save(saved map[uint64]Address) map[uint64]Address {
	c.mu.Lock()
	book := maps.Clone(c.book)
	c.mu.Unlock()
	if saved != nil && maps.Equal(book, saved) {
		return saved
	}
	content := encode(kept{c.cfg.ID, slices.Collect(maps.Values(book))})
	if err := disk(c.cfg.Dir).write(membersFile, content); err != nil {
		c.cfg.Log.Error("the addresses of the other hosts cannot be stored", "error", err)
	}
	return book
}
