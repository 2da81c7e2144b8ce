package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	spikeWorkers   = 600
	valuesPerPage  = 300
	pagesPerWrite  = 100
	serverCores    = 0.15
	visitorTimeout = 10 * time.Second
	slowPage       = time.Second
	agentPause     = 300 * ms
)

// trafficPhase is a period in which pages arrive at a fixed rate, however slowly they are served.
type trafficPhase struct {
	pagesPerSecond int
	duration       time.Duration
}

var (
	beforeSpike = trafficPhase{pagesPerSecond: 150, duration: 10 * time.Second}
	duringSpike = trafficPhase{pagesPerSecond: 900, duration: 20 * time.Second}
	afterSpike  = trafficPhase{pagesPerSecond: 150, duration: 46 * time.Second}
)

// BenchmarkSpike multiplies a site's traffic by six, and measures how it copes and recovers. Its servers
// cannot carry the reads without the agent's near cache. Each result is one spike on a new site, so
// repeat it with -count. BENCH_OLD=FILE adds another daemon binary.
func BenchmarkSpike(b *testing.B) {
	check.RequireRoot(b, "create a cgroup")
	for _, program := range listDaemonBinaries() {
		b.Run(filepath.Base(program), func(b *testing.B) {
			site := startSpikeSite(b, program)
			before := site.sendPages(beforeSpike)
			site.pauseAgentDuringWrite()
			during := site.sendPages(duringSpike)
			after := site.sendPages(afterSpike)
			site.visitors.Wait()

			if countServed(before) < len(before) {
				b.Fatal("a page failed before the spike, so the results are invalid; use an idle machine")
			}
			b.ReportMetric(0, "ns/op") // omits the column
			b.ReportMetric(float64(countServed(during))/duringSpike.duration.Seconds(), "spike-pages/s")
			b.ReportMetric(float64(countSlowSeconds(after, afterSpike)), "slow-s-after")
			b.ReportMetric(100*nearCacheHitRatio(after), "%hits-after")
			b.ReportMetric(float64(site.countLostWrites(slices.Concat(before, during, after))), "lost-writes")
		})
	}
}

// spikeSite is one php-fpm pool on an agent of three servers with little CPU time.
type spikeSite struct {
	*cluster
	agent    *node
	fpm      *harness.FastCGI
	visitors sync.WaitGroup
	pages    int // sent so far
}

func startSpikeSite(b *testing.B, program string) *spikeSite {
	var quotas [3][]string // created first, because a cgroup can be removed only after its process
	for i := range quotas {
		quotas[i] = harness.CPUCgroup(b, serverCores)
	}
	cl := startCluster(b, config{agents: 1, probation: defaultProbation, program: program, beforeStart: func(n *node) {
		if n.role == roleServer {
			n.priority = append(n.priority, quotas[n.index]...)
		}
	}})
	agent := cl.agents[0]
	harness.StartPool(b, agent.Dir, harness.PoolConfig{Workers: spikeWorkers, Ini: agent.SessionIni()})
	site := &spikeSite{cluster: cl, agent: agent, fpm: &harness.FastCGI{Socket: agent.Path("fpm.sock"), Docroot: harness.Scripts}}
	for key := range valuesPerPage {
		agent.MustCall("kv.set", "key", strconv.Itoa(key), "value", "initial")
	}
	site.awaitCached()
	return site
}

func (s *spikeSite) awaitCached() {
	harness.Eventually(s.t, waitTimeout, "all values are cached", func() (bool, string) {
		var p page
		s.requestPage(&p)
		return p.hits == valuesPerPage, fmt.Sprint(p.hits, " hits, error ", p.err)
	})
}

// pauseAgentDuringWrite makes the agent acknowledge one invalidation of each server late, as any busy
// host does sooner or later.
func (s *spikeSite) pauseAgentDuringWrite() {
	s.agent.Pause(s.t)
	defer s.agent.Resume()
	s.visitors.Go(func() {
		if _, err := s.servers[0].Call("kv.flush", "bucket", "other"); err != nil {
			s.t.Error(err)
		}
	})
	time.Sleep(agentPause)
}

// page is one request. Its results may be read once the site's visitors are done.
type page struct {
	key, value string // what it writes, if anything

	sentAt, endedAt time.Time
	hits            int // reads from shared memory
	err             error
}

// sendPages returns when the last page of the phase has arrived.
func (s *spikeSite) sendPages(phase trafficPhase) []page {
	pages := make([]page, phase.pagesPerSecond*int(phase.duration.Seconds()))
	start := time.Now()
	for i := range pages {
		p := &pages[i]
		s.pages++
		if s.pages%pagesPerWrite == 0 {
			p.key = strconv.Itoa(s.pages / pagesPerWrite % valuesPerPage)
			p.value = strconv.Itoa(s.pages)
		}
		due := start.Add(time.Duration(i) * time.Second / time.Duration(phase.pagesPerSecond))
		time.Sleep(time.Until(due))
		s.visitors.Go(func() { s.requestPage(p) })
	}
	return pages
}

func (s *spikeSite) requestPage(p *page) {
	url := fmt.Sprint("http://site/spike.php?values=", valuesPerPage)
	if p.key != "" {
		url += "&key=" + p.key + "&value=" + p.value
	}
	p.sentAt = time.Now()
	p.hits, p.err = s.fetchHits(url)
	p.endedAt = time.Now()
}

func (s *spikeSite) fetchHits(url string) (int, error) {
	ctx, cancel := context.WithTimeout(context.Background(), visitorTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	response, err := s.fpm.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	var body struct{ Hits int }
	err = json.NewDecoder(response.Body).Decode(&body) // fails on any PHP error
	return body.Hits, err
}

func countServed(pages []page) (served int) {
	for _, p := range pages {
		if p.err == nil {
			served++
		}
	}
	return served
}

// countSlowSeconds returns the number of seconds in which a page arrived that was slow or failed.
func countSlowSeconds(pages []page, phase trafficPhase) (seconds int) {
	isSlow := func(p page) bool { return p.err != nil || p.endedAt.Sub(p.sentAt) > slowPage }
	for second := range slices.Chunk(pages, phase.pagesPerSecond) {
		if slices.ContainsFunc(second, isSlow) {
			seconds++
		}
	}
	return seconds
}

// nearCacheHitRatio counts the reads of a page that failed as misses.
func nearCacheHitRatio(pages []page) float64 {
	hits := 0
	for _, p := range pages {
		hits += p.hits
	}
	return float64(hits) / float64(len(pages)*valuesPerPage)
}

// countLostWrites returns the number of acknowledged writes whose key has an older value.
func (s *spikeSite) countLostWrites(pages []page) (lost int) {
	for _, p := range pages {
		if p.key == "" || p.err != nil {
			continue
		}
		stored := fmt.Sprintf("%s", s.agent.callWithRetry("kv.get", "key", p.key))
		i := slices.IndexFunc(pages, func(writer page) bool { return writer.value == stored })
		// A write that failed may take effect at any time.
		isOlder := i < 0 || (pages[i].err == nil && pages[i].endedAt.Before(p.sentAt))
		if isOlder {
			lost++
		}
	}
	return lost
}
