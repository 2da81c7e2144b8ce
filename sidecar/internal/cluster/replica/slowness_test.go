package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// These tests slow all servers down alike, as a busy hypervisor or shared storage does.

// recurringly returns a fault that strikes a server about every 8 s, for between half of maxMillis
// and all of it.
func recurringly(maxMillis int64, strike func(node *simNode, ms int64)) func(*simNode) {
	return func(node *simNode) {
		sim := node.sim
		var scheduleNext func()
		scheduleNext = func() {
			sim.schedule(2000+sim.random.Int64N(12_000), func() {
				strike(node, maxMillis/2+sim.random.Int64N(maxMillis/2))
				scheduleNext()
			})
		}
		scheduleNext()
	}
}

func pauseFor(node *simNode, ms int64) { node.pausedUntil = node.sim.now + ms }

func stallDiskFor(node *simNode, ms int64) {
	node.disk.full = true
	node.sim.schedule(ms, func() { node.disk.full = false })
}

// uniformFaults end before a follower campaigns, so no leader has to change.
var uniformFaults = map[string]func(*simNode){
	"pauses of 0.6 s":    recurringly(600, pauseFor),
	"disk stalls of 1 s": recurringly(1000, stallDiskFor),
	"fsync takes 300 ms": func(node *simNode) { node.disk.latency = 300 },
}

// slowSite is a cluster whose servers all have the same fault, and an agent that serves pages.
type slowSite struct {
	*simulation
	agent             *simNode
	started, finished int // pages
	failures          []error
}

func startSlowSite(t *testing.T, seed uint64, inject func(*simNode)) *slowSite {
	s := &slowSite{simulation: newBalancedSimulation(t, seed)}
	s.agent = s.addAgent()
	s.advance(4000)
	for _, node := range s.nodes {
		inject(node)
	}
	return s
}

// servePages starts five pages a second until isDone.
func (s *slowSite) servePages(isDone func() bool) {
	for !isDone() {
		s.started++
		s.write(s.started, 3)
		s.advance(200)
	}
}

// write sends the remaining writes of a page, one after another. Each needs a quorum.
func (s *slowSite) write(page, remaining int) {
	s.agent.sendRequest(setnx(fmt.Append(nil, page, "/", remaining), 1), func(_ command.Result, err error) {
		switch {
		case err != nil:
			s.failures = append(s.failures, err)
			s.finished++
		case remaining > 1:
			s.write(page, remaining-1)
		default:
			s.finished++
		}
	})
}

func (s *slowSite) countElections() (total float64) {
	for _, node := range s.nodes {
		var metric dto.Metric
		check.Must(s.t, node.engine.metrics.elections.Write(&metric))
		total += metric.GetCounter().GetValue()
	}
	return total
}

// serveForAMinute returns the number of elections per group. No page may fail.
func (s *slowSite) serveForAMinute() (electionsPerGroup float64) {
	before, end := s.countElections(), s.now+time.Minute.Milliseconds()
	s.servePages(func() bool { return s.now >= end })
	electionsPerGroup = (s.countElections() - before) / Groups
	s.advanceUntil("all pages have finished", func() bool { return s.finished == s.started })
	if len(s.failures) > 0 {
		s.t.Errorf("%d of %d pages failed, the first with: %v", len(s.failures), s.started, s.failures[0])
	}
	return electionsPerGroup
}

func TestSlowCluster_KeepsItsLeaders(t *testing.T) {
	const maxElectionsPerGroup = 3
	seeds := uint64(5)
	if testing.Short() {
		seeds = 1
	}
	for name, inject := range uniformFaults {
		for seed := range seeds {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				s := startSlowSite(t, seed, inject)
				if elections := s.serveForAMinute(); elections > maxElectionsPerGroup {
					t.Errorf("%.1f elections per group, want at most %d\n%s", elections, maxElectionsPerGroup, s.logTail())
				}
			})
		}
	}
}

// Some of these pauses outlast the election timeout, so Raft itself replaces leaders. How often
// depends on which servers they strike: single runs range from 1 to 9 elections per group, around a
// mean of 4. Passing leadership among slow servers raises that mean to 11.
func TestSlowCluster_RarelyChangesLeadersUnderLongPauses(t *testing.T) {
	check.Slow(t)
	const seeds, maxMeanElectionsPerGroup = 10, 7
	total := 0.0
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			total += startSlowSite(t, seed, recurringly(1500, pauseFor)).serveForAMinute()
		})
	}
	if mean := total / seeds; mean > maxMeanElectionsPerGroup {
		t.Errorf("%.1f elections per group on average, want at most %d", mean, maxMeanElectionsPerGroup)
	}
}

func TestSlowCluster_AllowsARollingRestart(t *testing.T) {
	for name, inject := range uniformFaults {
		t.Run(name, func(t *testing.T) {
			s := startSlowSite(t, 1, inject)
			serveUntil := func(what string, condition func() bool) {
				deadline := s.now + 30_000
				s.servePages(func() bool { return condition() || s.now > deadline })
				if !condition() {
					t.Fatalf("timed out waiting until %s\n%s", what, s.logTail())
				}
			}
			allOnProbation := s.now + 20_000
			s.servePages(func() bool { return s.now >= allOnProbation })
			for _, node := range s.nodes {
				e := node.engine
				serveUntil(node.name+" is safe to stop", func() bool { return e.CheckSafeToStop() == nil })
				e.post(func() { e.draining = true })
				serveUntil(node.name+" has drained", func() bool { return e.countTransferable() == 0 })
				node.kill()
				node.start()
				s.advance(StatusDelay.Milliseconds())
			}
		})
	}
}

// The first server commits alone until it has added the others, so its disk is never idle.
func TestSlowCluster_FinishesItsBootstrapUnderLoad(t *testing.T) {
	s := &slowSite{simulation: newSimulation(t, 1, 3, withoutBootstrap)}
	for _, node := range s.nodes {
		node.disk.latency = 300
	}
	s.advance(1000)
	check.Must(t, s.bootstrap(s.nodes...))
	s.agent = s.nodes[0]
	isReplicated := func() bool {
		return !slices.ContainsFunc(s.nodes, func(node *simNode) bool { return node.engine.CheckSafeToStop() != nil }) &&
			s.nodes[0].engine.countGroups(func(g *group) bool { return len(g.notice.Config.Voters) == 3 }) == Groups
	}
	// Depending on the seed, this takes 13 to 32 s. A founder that waits for an idle disk stays silent.
	deadline := s.now + 60_000
	s.servePages(func() bool { return isReplicated() || s.now > deadline })
	if !isReplicated() {
		t.Errorf("the groups are not replicated after a minute\n%s", s.logTail())
	}
}
