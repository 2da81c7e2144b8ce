package transport

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"time"
)

const (
	// vanishedRetention is how long a server reports an agent that has disconnected without a goodbye.
	vanishedRetention = 10 * time.Minute
	// maxVanished bounds the memory for them.
	maxVanished = 256
)

// agentHost identifies an agent across restarts, which change its ID. Its name alone does not, because
// hosts may be copies of one image.
type agentHost struct{ name, ip string }

func (co *conn) host() agentHost {
	ip, _, _ := net.SplitHostPort(co.out.RemoteAddr().String()) // always a TCP address
	return agentHost{name: co.peer.Name, ip: ip}
}

// VanishedAgent is an agent that has crashed, hangs or is partitioned from this server. The CBOR keys
// are permanent.
type VanishedAgent struct {
	Name  string        `cbor:"1,keyasint,omitempty"`
	IP    string        `cbor:"2,keyasint,omitempty"`
	Since time.Duration `cbor:"3,keyasint,omitempty"`
}

// ExpectDeparture records that an agent is about to stop cleanly.
func (c *Cluster) ExpectDeparture(agent uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if co := c.agents[agent]; co != nil {
		co.isLeaving = true
	}
}

// noteIfVanished is called for a connection that has closed. The caller must hold c.mu.
func (c *Cluster) noteIfVanished(closed *conn) {
	if !closed.peer.SaysGoodbye || closed.isLeaving {
		return
	}
	host := closed.host()
	for _, other := range c.agents {
		if other.peer.SaysGoodbye && other.peer.Name == host.name && other.host() == host {
			return // it has restarted before its old connection timed out
		}
	}
	c.expireVanished()
	if len(c.vanished) < maxVanished {
		c.vanished[host] = time.Now()
	}
}

func (c *Cluster) expireVanished() {
	maps.DeleteFunc(c.vanished, func(_ agentHost, at time.Time) bool { return time.Since(at) > vanishedRetention })
}

// VanishedAgents returns the agents that have recently disconnected without a goodbye, and have not
// returned. They are sorted by name.
func (c *Cluster) VanishedAgents() (agents []VanishedAgent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expireVanished()
	for host, at := range c.vanished {
		agents = append(agents, VanishedAgent{Name: host.name, IP: host.ip, Since: time.Since(at)})
	}
	slices.SortFunc(agents, func(a, b VanishedAgent) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.IP, b.IP)) })
	return agents
}
