package transport

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
)

// Address identifies a node and its endpoints. It is encoded as JSON in the handshake and in the
// address book file.
type Address struct {
	ID     uint64 `json:"-"`      // persisted in the data directory, if there is one
	Node   string `json:"id"`     // ID as 16 hex digits
	Name   string `json:"name"`   // human-readable name
	Addr   string `json:"addr"`   // ip:port for peer connections
	Gossip string `json:"gossip"` // ip:port for gossip
}

// parse validates a decoded address and sets ID from Node.
func (a *Address) parse() (err error) {
	if a.ID, err = strconv.ParseUint(a.Node, 16, 64); err != nil || len(a.Node) != 16 {
		return fmt.Errorf("invalid node ID %.40q", a.Node)
	}
	if !ValidName(a.Name) {
		return fmt.Errorf("invalid node name %.80q", a.Name)
	}
	for _, addr := range []string{a.Addr, a.Gossip} {
		if _, err := netip.ParseAddrPort(addr); err != nil {
			return fmt.Errorf("invalid address %.80q: must be ip:port", addr)
		}
	}
	return nil
}

// Member is the status of the local node or of a peer that has authenticated at least once.
type Member struct {
	Address
	Connected bool
	Alive     bool // connected, or reported alive by gossip
	Replaced  bool // another node now uses its address, typically after losing its disk
}

// Self returns the address of the local node.
func (c *Cluster) Self() Address { return c.self }

// Members returns the local node and every node in the address book, sorted by ID.
func (c *Cluster) Members() []Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	nodes := []Member{{Address: c.self, Connected: true, Alive: true}}
	for id, a := range c.book {
		member := Member{Address: a, Connected: c.conns[id] != nil}
		_, seen := c.alive[id]
		member.Replaced = !member.Connected && c.addressInUse(a.Gossip)
		member.Alive = member.Connected || seen && !member.Replaced
		nodes = append(nodes, member)
	}
	slices.SortFunc(nodes, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}

// addressInUse reports whether the local node or a connected peer has the given gossip address. The
// caller must hold c.mu.
func (c *Cluster) addressInUse(gossipAddr string) bool {
	for _, co := range c.conns {
		if co.peer.Gossip == gossipAddr {
			return true
		}
	}
	return gossipAddr == c.self.Gossip
}

// Drop removes a disconnected node from the address book. The node is added back if it reconnects.
func (c *Cluster) Drop(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[id] == nil {
		delete(c.book, id)
	}
}

// checkDuplicateID returns an error if a live node at another address has the same ID as a. The
// caller must hold c.mu.
func (c *Cluster) checkDuplicateID(a Address) error {
	existing, known := c.alive[a.ID]
	if co := c.conns[a.ID]; co != nil {
		existing = co.peer.Address
		known = true
	} else if a.ID == c.self.ID {
		existing = c.self
		known = true
	}
	if !known || existing.Addr == a.Addr || existing.Gossip == a.Gossip {
		return nil
	}
	return fmt.Errorf("duplicate node ID %s, in use by a live node at %s: if the data directory "+
		"was copied, empty the copy; if the node changed address, it can rejoin once "+
		"its peers detect that the old address is down", a.Node, existing.Addr)
}

// saveBook persists the address book if it differs from saved, and returns a copy to pass to the
// next call.
func (c *Cluster) saveBook(saved map[uint64]Address) map[uint64]Address {
	c.mu.Lock()
	book := maps.Clone(c.book)
	c.mu.Unlock()
	if saved != nil && maps.Equal(book, saved) {
		return saved
	}
	content := mustMarshal(persistedBook{c.cfg.ID, slices.Collect(maps.Values(book))})
	if err := stateDir(c.cfg.Dir).write(membersFile, content); err != nil {
		c.cfg.Log.Error("failed to save the address book", "error", err)
	}
	return book
}
