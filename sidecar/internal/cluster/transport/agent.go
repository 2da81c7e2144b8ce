package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// encodeReport returns the body of a kindServers frame: this server and the servers that it is
// connected to. The caller must hold c.mu.
func (c *Cluster) encodeReport() []byte {
	servers := []Address{c.self}
	for _, co := range c.servers {
		servers = append(servers, co.peer.Address)
	}
	slices.SortFunc(servers, compareIDs)
	return mustMarshal(servers)
}

// sendReport sends the current report to a newly registered agent.
func (c *Cluster) sendReport(agent *conn) {
	c.reportMu.Lock()
	defer c.reportMu.Unlock()
	c.mu.Lock()
	report := c.encodeReport()
	c.mu.Unlock()
	agent.sendReport(report)
}

// sendReport sends a report unless the agent already has it. The caller must hold
// Cluster.reportMu.
func (co *conn) sendReport(report []byte) {
	if !bytes.Equal(report, co.sentReport) {
		co.sentReport = report
		co.reply(frame{kind: kindServers, body: report})
	}
}

// reportLoop sends every agent a new report whenever a server connects or disconnects.
func (c *Cluster) reportLoop(ctx context.Context) {
	for ctx.Err() == nil {
		c.reportMu.Lock()
		c.mu.Lock()
		report, changed := c.encodeReport(), c.changed
		agents := slices.Collect(maps.Values(c.agents))
		c.mu.Unlock()
		for _, agent := range agents {
			agent.sendReport(report)
		}
		c.reportMu.Unlock()
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// receiveReport records the servers that the peer of co is connected to.
func (c *Cluster) receiveReport(co *conn, body []byte) error {
	var servers []Address
	if !c.cfg.Agent || json.Unmarshal(body, &servers) != nil {
		return fmt.Errorf("%w: unexpected or malformed server list", errInvalidFrame)
	}
	for i := range servers {
		if err := servers[i].parseServer(); err != nil {
			return fmt.Errorf("%w: server list: %w", errInvalidFrame, err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	co.reported = servers
	c.mergeReports()
	c.notifyChange()
	return nil
}

// mergeReports rebuilds an agent's address book from the reports of its servers. An agent without
// servers keeps its book, because its seeds may be gone. The caller must hold c.mu.
func (c *Cluster) mergeReports() {
	if len(c.servers) == 0 {
		return
	}
	clear(c.book)
	clear(c.discovered)
	for _, co := range c.servers {
		for _, a := range co.reported {
			c.book[a.ID] = a
			c.discovered[a.Node+a.Addr] = a // reports can disagree while a server moves
		}
	}
	for id, co := range c.servers {
		c.book[id] = co.peer.Address
	}
	// The book lacks the servers that are down, which may be the only ones running at the next start.
	if len(c.remembered) > maxRemembered {
		clear(c.remembered)
	}
	maps.Copy(c.remembered, c.book)
}

// maxRemembered bounds the addresses of removed servers that an agent retains.
const maxRemembered = 128
