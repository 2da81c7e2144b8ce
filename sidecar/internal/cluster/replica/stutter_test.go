package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// One of four agents is stopped for 400 ms in every 500, while the others write six cached keys a second.
// Each page reads all keys. The first minute is the worst, because each relapse doubles the probation.
func TestProbation_StutteringAgentDelaysFewPages(t *testing.T) {
	check.Exhaustive(t)
	const (
		keyCount, pagesPerHost, pagesPerWrite = 100, 480, 4
		duration, slowPage                    = 60_000, 100 // ms
	)
	pages, slow := 0, 0
	for seed := range uint64(5) {
		sim := newSimulation(t, seed, 3, func(sim *simulation) { sim.probation = 30 * time.Second })
		for range 4 {
			sim.addAgent()
		}
		sim.awaitConvergence()
		keyOf := func(i int) []byte { return fmt.Append(nil, "key", i) }
		var readFrom func(node *simNode, i int, done func())
		readFrom = func(node *simNode, i int, done func()) {
			if i == keyCount {
				done()
				return
			}
			node.readCached(keyOf(i), func(string, error) { readFrom(node, i+1, done) })
		}
		for range 5 {
			for _, agent := range sim.agents {
				readFrom(agent, 0, func() {})
			}
			sim.advance(1000)
		}

		stuttering := sim.agents[0]
		for at := int64(0); at < duration; at += 500 {
			sim.schedule(at+sim.random.Int64N(10), func() { stuttering.pausedUntil = sim.now + 400 })
		}
		for i := range pagesPerHost * len(sim.agents) {
			agent := sim.agents[i/pagesPerHost]
			sim.schedule(sim.random.Int64N(duration), func() {
				start := sim.now
				finish := func(command.Result, error) {
					pages++
					if sim.now-start > slowPage {
						slow++
					}
				}
				readFrom(agent, 0, func() {
					switch {
					case agent == stuttering:
					case i%pagesPerWrite == 0:
						agent.sendRequest(&command.Set{Header: command.ForKey(cachedKeyspace, keyOf(sim.random.IntN(keyCount)))}, finish)
					default:
						finish(command.Result{}, nil)
					}
				})
			})
		}
		sim.advance(duration + 1000)
	}
	t.Logf("%d of %d pages were slow", slow, pages)
	if pages != 5*3*pagesPerHost || slow*100 >= pages*5 {
		t.Error("want all pages to end, and fewer than 5 % to be slow")
	}
}
