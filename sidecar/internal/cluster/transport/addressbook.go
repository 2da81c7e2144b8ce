package transport

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// saveRetryInterval is the delay before a failed write of the address book is retried.
const saveRetryInterval = time.Second

// Address identifies a node and its endpoints. It is encoded as JSON in the handshake and in the
// address book file.
type Address struct {
	ID     uint64 `json:"-"`      // see membership.ServerID and membership.AgentID
	Node   string `json:"id"`     // ID as 16 hex digits
	Name   string `json:"name"`   // unique among servers; informational for an agent
	Addr   string `json:"addr"`   // ip:port for peer connections; empty for an agent
	Gossip string `json:"gossip"` // ip:port for gossip; empty for an agent
}

func newAddress(id uint64, name string) Address {
	return Address{ID: id, Node: fmt.Sprintf("%016x", id), Name: name}
}

// parse validates the decoded address of a server or an agent, and sets ID from Node.
func (a *Address) parse() (err error) {
	if a.ID, err = strconv.ParseUint(a.Node, 16, 64); err != nil || len(a.Node) != 16 {
		return fmt.Errorf("invalid node ID %.40q", a.Node)
	}
	if !ValidName(a.Name) {
		return fmt.Errorf("invalid node name %.80q", a.Name)
	}
	if a.ID == membership.AgentID(a.ID) && a.Addr == "" && a.Gossip == "" {
		return nil
	}
	if a.ID != membership.ServerID(a.Name) {
		return fmt.Errorf("node ID %s does not match the server name %s", a.Node, a.Name)
	}
	for _, addr := range []string{a.Addr, a.Gossip} {
		if _, err := netip.ParseAddrPort(addr); err != nil {
			return fmt.Errorf("invalid address %.80q: must be ip:port", addr)
		}
	}
	return nil
}

// parseServer is like parse, but rejects agents.
func (a *Address) parseServer() error {
	if err := a.parse(); err != nil {
		return err
	}
	if !membership.IsServer(a.ID) {
		return fmt.Errorf("node %s is not a server", a.Node)
	}
	return nil
}

func compareIDs(a, b Address) int { return cmp.Compare(a.ID, b.ID) }

// Member is the status of a server.
type Member struct {
	Address
	Connected bool // always true for the local node
}

// Self returns the address of the local node.
func (c *Cluster) Self() Address { return c.self }

// Members returns the known servers, sorted by ID. On a server, they are itself and its address
// book. On an agent, they are the servers that it is connected to and those that they report.
func (c *Cluster) Members() []Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	var members []Member
	if !c.cfg.Agent {
		members = append(members, Member{Address: c.self, Connected: true})
	}
	for id, a := range c.book {
		members = append(members, Member{Address: a, Connected: c.servers[id] != nil})
	}
	slices.SortFunc(members, func(a, b Member) int { return compareIDs(a.Address, b.Address) })
	return members
}

// Agents returns the connected agents, sorted by ID.
func (c *Cluster) Agents() []Address {
	c.mu.Lock()
	agents := make([]Address, 0, len(c.agents))
	for _, co := range c.agents {
		agents = append(agents, co.peer.Address)
	}
	c.mu.Unlock()
	slices.SortFunc(agents, compareIDs)
	return agents
}

// NameOf returns the name of this node, of a known server or of a connected agent.
func (c *Cluster) NameOf(id uint64) (name string, ok bool) {
	if id == c.self.ID {
		return c.self.Name, true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if agent := c.agents[id]; agent != nil {
		return agent.peer.Name, true
	}
	name = cmp.Or(c.book[id].Name, c.remembered[id].Name)
	return name, name != ""
}

// Drop removes a disconnected server from the address book. It is added back if it reconnects.
func (c *Cluster) Drop(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.servers[id] == nil {
		delete(c.book, id)
		c.notifyChange()
	}
}

// saveLoop persists servers, which c.mu guards, whenever they change, and a last time when ctx is done.
func (c *Cluster) saveLoop(ctx context.Context, servers map[uint64]Address) {
	var saved map[uint64]Address
	for {
		stopping := ctx.Err() != nil
		c.mu.Lock()
		book, changed := maps.Clone(servers), c.changed
		c.mu.Unlock()
		var retry <-chan time.Time
		if saved == nil || !maps.Equal(book, saved) {
			saved = book
			if err := stateDir(c.cfg.Dir).saveBook(c.cfg.bookOwner(), book); err != nil {
				c.limitedLog.Error("failed to save the address book", "error", err)
				saved = nil
				retry = time.After(saveRetryInterval)
			}
		}
		if stopping {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}
