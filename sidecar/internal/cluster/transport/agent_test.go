package transport

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

func agentConfig(t *testing.T, servers ...string) Config {
	return Config{
		ID: "test", Name: "web1", Agent: true, Servers: servers,
		SecretFile: secretFile(t, testSecret), Log: slog.New(slog.DiscardHandler),
	}
}

// awaitServers waits until an agent knows exactly the given servers and is connected to each.
func awaitServers(t *testing.T, agent *Cluster, servers ...*Cluster) {
	t.Helper()
	var want []Member
	for _, s := range servers {
		want = append(want, Member{s.self, true})
	}
	slices.SortFunc(want, func(a, b Member) int { return compareIDs(a.Address, b.Address) })
	eventually(t, "the agent to connect", func() bool {
		return slices.Equal(agent.Members(), want) &&
			!slices.ContainsFunc(servers, func(s *Cluster) bool { return s.connTo(agent.self.ID) == nil })
	}, func() string { return fmt.Sprint(agent.Members()) })
}

func TestAgent_CallsAndMessagesInBothDirections(t *testing.T) {
	servers := startCluster(t, 3)
	cfg := agentConfig(t, servers[0].self.Addr)
	agent, twin := startNode(t, cfg), startNode(t, cfg) // both have the name of a server
	awaitServers(t, agent, servers...)
	awaitServers(t, twin, servers...)
	if membership.IsServer(agent.self.ID) || agent.listener != nil || agent.memberlist != nil {
		t.Errorf("agent %+v behaves like a server", agent.self)
	}
	want := slices.SortedFunc(slices.Values([]Address{agent.self, twin.self}), compareIDs)
	for _, s := range servers {
		if !slices.Equal(s.Agents(), want) || len(s.Members()) != 3 {
			t.Errorf("agents = %v, members = %v", s.Agents(), s.Members())
		}
		for from, to := range map[*Cluster]*Cluster{agent: s, s: agent} {
			to.Handle(requestFunc(echo))
			if b, err := from.Call(t.Context(), to.self.ID, []byte("ping")); err != nil || string(b) != "ping" {
				t.Errorf("call: got %q, %v", b, err)
			}
			received := make(chan string, 1)
			to.Handle(messageFunc(func(id uint64, topic byte, body []byte) { received <- fmt.Sprint(id, topic, string(body)) }))
			from.Send(to.self.ID, 200, []byte{1})
			if got, want := <-received, fmt.Sprint(from.self.ID, 200, "\x01"); got != want {
				t.Errorf("message: got %s, want %s", got, want)
			}
		}
	}
	if err := agent.Reload(); err != nil {
		t.Error(err)
	}
	agent.inFlight.Add(1) // would block a server
	agent.Drain(context.Background())
}

func TestAgent_FollowsAddedMovedAndRemovedServers(t *testing.T) {
	seed := startCluster(t, 1)[0]
	agent := startNode(t, agentConfig(t, seed.self.Addr))
	awaitServers(t, agent, seed)
	cfg, _ := testConfig(t, 2)
	cfg.Join = []string{seed.self.Gossip}
	added := startNode(t, cfg)
	awaitServers(t, agent, seed, added)
	added.Close()
	cfg, _ = testConfig(t, 3)
	cfg.Name, cfg.Join = added.self.Name, []string{seed.self.Gossip}
	moved := startNode(t, cfg)
	awaitServers(t, agent, seed, moved)
	seed.Close()
	awaitServers(t, agent, moved)

	moved.Close() // the seed is gone, so the agent must remember this address
	awaitMember(t, agent, moved.self.ID, "disconnected", isDisconnected)
	start := time.Now()
	awaitServers(t, agent, startNode(t, withSamePorts(cfg, moved)))
	t.Logf("reconnected after %s", time.Since(start))
}

func TestAgent_OneConnectionPerServer(t *testing.T) {
	server := startCluster(t, 1)[0]
	var aliases []string
	for range 3 {
		proxy := newMITMProxy(t)
		proxy.forwardTo(server.self.Addr)
		aliases = append(aliases, proxy.ln.Addr().String())
	}
	cfg := agentConfig(t, "servers.test:1")
	cfg.resolve = resolveAfterFailures(1, aliases...)
	agent := startNode(t, cfg)
	co := agent.awaitConn(t, server)
	eventually(t, "every alias to be recognized", func() bool {
		agent.mu.Lock()
		defer agent.mu.Unlock()
		return len(agent.dialTargets()) == 0
	}, func() string { return "still dialing" })
	server.Handle(requestFunc(echo))
	if _, err := co.roundTrip(t.Context(), nil); err != nil {
		t.Errorf("request on the first connection: %v", err)
	}
}

func TestServer_SurvivesReconnectStampede(t *testing.T) {
	const agents = 100
	server := startCluster(t, 1)[0]
	cfg := agentConfig(t, server.self.Addr)
	for range agents {
		startNode(t, cfg)
	}
	awaitAgents := func() {
		eventually(t, "every agent", func() bool { return server.connCount() == agents },
			func() string { return fmt.Sprint(server.connCount()) })
	}
	awaitAgents()
	server.Close()
	start := time.Now()
	server = startNode(t, withSamePorts(server.cfg, server))
	awaitAgents()
	t.Logf("reconnected after %s", time.Since(start))
}
