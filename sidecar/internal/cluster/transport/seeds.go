package transport

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"
)

const (
	lookupTimeout = 3 * time.Second

	// While a server is missing, the delay between lookups of a seed doubles from minSeedInterval
	// to maxSeedInterval. Otherwise it is idleSeedInterval.
	minSeedInterval  = 250 * time.Millisecond
	maxSeedInterval  = time.Second
	idleSeedInterval = 10 * time.Second
)

// resolveLoop keeps the addresses of a seed up to date. They survive a failed lookup.
func (c *Cluster) resolveLoop(ctx context.Context, seed string) {
	for backoff := minSeedInterval; ctx.Err() == nil; backoff = min(2*backoff, maxSeedInterval) {
		addrs, err := c.cfg.resolve(ctx, seed)
		if err == nil {
			c.setSeedAddrs(seed, addrs)
		} else if ctx.Err() == nil {
			c.limitedLog.Warn("failed to resolve seed address", "seed", seed, "error", err)
		}
		sleep(ctx, backoff)
		if err == nil && c.waitWhileConnected(ctx) {
			backoff = minSeedInterval / 2
		}
	}
}

func (c *Cluster) setSeedAddrs(seed string, addrs []string) {
	slices.Sort(addrs)
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Equal(addrs, c.seeds[seed]) {
		return
	}
	for _, addr := range c.seeds[seed] {
		delete(c.seedServers, addr)
	}
	c.seeds[seed] = addrs
	c.notifyChange()
}

// waitWhileConnected waits until a server is missing, for at most idleSeedInterval. It returns
// false if one was missing from the start.
func (c *Cluster) waitWhileConnected(ctx context.Context) (waited bool) {
	ctx, cancel := context.WithTimeout(ctx, idleSeedInterval)
	defer cancel()
	for ctx.Err() == nil {
		c.mu.Lock()
		missing, changed := c.isServerMissing() || len(c.dialTargets()) > 0, c.changed
		c.mu.Unlock()
		if missing {
			break
		}
		waited = true
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
	return waited
}

// isServerMissing reports whether this node is isolated, or disconnected from a server in its
// address book. The caller must hold c.mu.
func (c *Cluster) isServerMissing() bool {
	return len(c.servers) == 0 || len(c.servers) < len(c.book)
}

// joinAttempt is the most recent attempt to join gossip through an address.
type joinAttempt struct {
	started   time.Time
	succeeded bool
}

// joinLoop exchanges gossip state with the seeds and servers that are not connected. This tells
// them where the local node is now, and heals partitions that outlast memberlist's memory.
func (c *Cluster) joinLoop(ctx context.Context) {
	for ctx.Err() == nil {
		c.mu.Lock()
		targets, changed := c.joinTargets(), c.changed
		maps.DeleteFunc(c.joins, func(addr string, _ *joinAttempt) bool { return !targets[addr] })
		next := idleSeedInterval
		for addr := range targets {
			next = min(next, c.joinIfDue(ctx, addr))
		}
		c.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(next):
		}
	}
}

// joinTargets returns the gossip addresses at which a disconnected server may be. The caller must
// hold c.mu.
func (c *Cluster) joinTargets() map[string]bool {
	targets := make(map[string]bool)
	for _, addrs := range c.seeds {
		for _, addr := range addrs {
			targets[addr] = true
		}
	}
	for _, a := range c.book {
		targets[a.Gossip] = true
	}
	for _, a := range c.discovered {
		if c.servers[a.ID] == nil {
			targets[a.Gossip] = true
		}
	}
	for _, co := range c.servers {
		delete(targets, co.peer.Gossip)
	}
	delete(targets, c.self.Gossip)
	return targets
}

// joinIfDue starts an attempt unless the last one is too recent, and returns the time until the
// next one may be due. The caller must hold c.mu.
func (c *Cluster) joinIfDue(ctx context.Context, addr string) time.Duration {
	if last := c.joins[addr]; last != nil {
		interval := maxSeedInterval
		if last.succeeded && !c.isServerMissing() { // probably an alias of a connected server
			interval = idleSeedInterval
		}
		if remaining := interval - time.Since(last.started); remaining > 0 {
			return remaining
		}
	}
	attempt := &joinAttempt{started: time.Now()}
	c.joins[addr] = attempt
	go func() { // untracked: Join cannot be canceled and must not delay Close
		_, err := c.memberlist.Join([]string{addr})
		if err != nil && ctx.Err() == nil {
			c.limitedLog.Info("failed to join node", "address", addr, "error", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		attempt.succeeded = err == nil
	}()
	return maxSeedInterval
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
