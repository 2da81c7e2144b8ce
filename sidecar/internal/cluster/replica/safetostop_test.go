package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// periodically returns a fault that strikes for 5 s at a time, starting immediately.
func periodically(gapMillis int64, strike func(node *simNode, ms int64)) func(*simNode) {
	const lengthMillis = 5000
	var inject func(*simNode)
	inject = func(node *simNode) {
		strike(node, lengthMillis)
		node.sim.schedule(lengthMillis+gapMillis, func() { inject(node) })
	}
	return inject
}

// countApprovals serves pages for a while, and checks before each whether node is safe to stop.
func (s *slowSite) countApprovals(node *simNode, length time.Duration) (approvals int) {
	end := s.now + length.Milliseconds()
	s.servePages(func() bool {
		if node.engine.CheckSafeToStop() == nil {
			approvals++
		}
		return s.now >= end
	})
	return approvals
}

func TestSafeToStop_DoesNotRelyOnAServerThatHangs(t *testing.T) {
	check.Slow(t)
	for name, inject := range map[string]func(*simNode){
		"fsync takes 1.2 s":       func(node *simNode) { node.disk.latency = 1200 },
		"disk, with gaps of 1 s":  periodically(1000, stallDiskFor),
		"disk, with gaps of 20 s": periodically(20_000, stallDiskFor),
		"process":                 periodically(10_000, pauseFor),
	} {
		for others, latency := range map[string]int64{"fast": 1, "slow": 300} {
			t.Run(name+"/the others are "+others, func(t *testing.T) {
				s := startSlowSite(t, 1, func(node *simNode) { node.disk.latency = latency })
				inject(s.nodes[1])
				s.countApprovals(s.nodes[0], HangDetectionDelay)
				if approvals := s.countApprovals(s.nodes[0], time.Minute); approvals > 0 {
					t.Errorf("approved %d times", approvals)
				}
				if s.countApprovals(s.nodes[1], 15*time.Second) == 0 {
					t.Error("the server that hangs is never safe to stop")
				}
			})
		}
	}
}

func TestSafeToStop_RemembersAHangForOneToTwoProbations(t *testing.T) {
	check.Slow(t)
	s := startSlowSite(t, 1, func(*simNode) {})
	node := s.nodes[0]
	probation := node.engine.cfg.Probation.Milliseconds()
	stallDiskFor(s.nodes[1], 5000)
	s.countApprovals(node, 5*time.Second)
	s.advance(probation - StatusDelay.Milliseconds())
	if err := node.engine.CheckSafeToStop(); err == nil || !strings.Contains(err.Error(), "server1 recently hung") {
		t.Errorf("within a probation period of the hang: %v, want an error that names the server", err)
	}
	s.advance(probation + 2*StatusDelay.Milliseconds())
	check.Must(t, node.engine.CheckSafeToStop())
}

func TestSafeToStop_ApprovesIfAllServersHang(t *testing.T) {
	check.Slow(t)
	for name, inject := range map[string]func(*simNode){
		"together":          periodically(5000, stallDiskFor),
		"at random":         recurringly(5000, stallDiskFor),
		"fsync takes 0.7 s": func(node *simNode) { node.disk.latency = 700 },
		"pauses of 1.5 s":   recurringly(1500, pauseFor),
	} {
		t.Run(name, func(t *testing.T) {
			s := startSlowSite(t, 1, inject)
			s.countApprovals(s.nodes[0], 20*time.Second)
			for _, node := range s.nodes {
				if s.countApprovals(node, 30*time.Second) == 0 {
					t.Errorf("%s: %v", node.name, node.engine.CheckSafeToStop())
				}
			}
		})
	}
}
