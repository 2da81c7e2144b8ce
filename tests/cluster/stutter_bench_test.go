package cluster

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	stutterPause, stutterPeriod = 400 * ms, 500 * ms
	stutterDuration             = time.Minute
	stutterPagesPerSecond       = 8 // of each host
	stutterPagesPerWrite        = 4 // on the three healthy hosts, so there are six writes a second
)

// BenchmarkStutter stops one of four agents for 400 ms in every 500, and reports the share of the other
// hosts' pages that take over 100 ms. BENCH_OLD=FILE adds another daemon binary.
func BenchmarkStutter(b *testing.B) {
	for _, program := range listDaemonBinaries() {
		b.Run(filepath.Base(program), func(b *testing.B) {
			cl := startCluster(b, config{
				agents: 4, probation: defaultProbation, program: program,
				beforeStart: func(n *node) { n.mountSmallDisk(256 << 20) }, // stalls of the host's disk would count too
			})
			for key := range valuesPerPage {
				cl.agents[0].MustCall("kv.set", "key", strconv.Itoa(key), "value", "initial")
			}
			var hosts []*spikeSite
			for _, agent := range cl.agents {
				harness.StartPool(b, agent.Dir, harness.PoolConfig{Workers: 8, Ini: agent.SessionIni(), Wrapper: priorityCommand()})
				host := &spikeSite{cluster: cl, agent: agent, fpm: &harness.FastCGI{Socket: agent.Path("fpm.sock"), Docroot: harness.Scripts}}
				host.awaitCached()
				hosts = append(hosts, host)
			}
			ctx, stop := context.WithCancel(b.Context())
			start := time.Now()
			var stuttering, sending sync.WaitGroup
			stuttering.Go(func() { hosts[0].stutter(ctx) })
			pages := make([][]page, len(hosts))
			for i, host := range hosts {
				sending.Go(func() { pages[i] = host.sendRandomPages(i > 0) })
			}
			sending.Wait()
			stop()
			stuttering.Wait()

			slow, all := 0, 0
			var slowByPeriod [stutterDuration/(5*time.Second) + 1]int
			for _, ofHost := range pages[1:] {
				for _, p := range ofHost {
					all++
					if p.err != nil || p.endedAt.Sub(p.sentAt) > 100*ms {
						slow++
						slowByPeriod[min(int(p.sentAt.Sub(start)/(5*time.Second)), len(slowByPeriod)-1)]++
					}
				}
			}
			b.Log("slow pages in each 5 s:", slowByPeriod)
			b.ReportMetric(0, "ns/op") // omits the column
			b.ReportMetric(100*float64(slow)/float64(all), "%slow-pages")
		})
	}
}

func (s *spikeSite) stutter(ctx context.Context) {
	for ctx.Err() == nil {
		s.agent.Pause(s.t)
		time.Sleep(stutterPause)
		s.agent.Resume()
		time.Sleep(stutterPeriod - stutterPause)
	}
}

// sendRandomPages sends pages at random times, so that they do not keep in step with the pauses.
func (s *spikeSite) sendRandomPages(mayWrite bool) []page {
	pages := make([]page, stutterPagesPerSecond*int(stutterDuration.Seconds()))
	for i := range pages {
		p := &pages[i]
		if mayWrite && i%stutterPagesPerWrite == 0 {
			p.key = strconv.Itoa(rand.IntN(valuesPerPage))
			p.value = strconv.Itoa(i)
		}
		s.visitors.Go(func() {
			time.Sleep(rand.N(stutterDuration))
			s.requestPage(p)
		})
	}
	s.visitors.Wait()
	return pages
}
