package bench

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// runGateSuite compares the nginx configuration of docs/guides/gate.md with and without the gate.
func runGateSuite(t *testing.T) {
	d := harness.StartDaemon(t, journalSetting+harness.SocketGroupSetting()+harness.GateSetting)
	harness.Must(t, os.CopyFS(d.Path("www"), os.DirFS("www")))
	harness.Must(t, os.Link(d.Path("www/session.php"), d.Path("www/index.php")))
	harness.StartPool(t, d.Dir, harness.PoolConfig{Workers: workers, Ini: d.SessionIni()})
	startNginx := func(edits ...string) browser {
		cfg := harness.WebConfig{Daemon: d, Docroot: d.Path("www"), Edits: edits}
		return browser{harness.StartNginx(t, cfg).NewClient()}
	}
	browsers := map[string]browser{
		"gate":    startNginx(),
		"no gate": startNginx("auth_request /coatcheck/try;", ""),
	}
	both := []backend{{name: "gate"}, {name: "no gate"}}
	e := &environment{t: t}

	e.runBenchmark(benchmark{
		name: "isolation",
		description: "one visitor sends 30 requests of 300 ms to unique URLs while other visitors " +
			"open their own sessions (target: under 50 ms)",
		metric: "slowest, ms", baseline: "no gate",
		measure: func(b backend, _ time.Duration) (sample, error) {
			return browsers[b.name].measureIsolation(), nil
		},
	}, both)
	for _, visitor := range []struct{ name, session string }{{"no cookie", ""}, {"cookie", "a"}} {
		e.runBenchmark(benchmark{
			name:        "overhead, " + visitor.name,
			description: "sequential requests that open no session (target: under 2,000 us more)",
			metric:      "median, us", baseline: "no gate",
			measure: func(b backend, duration time.Duration) (s sample, err error) {
				for start := time.Now(); time.Since(start) < duration; {
					browsers[b.name].timeRequest(&s, visitor.session, "plain.php")
				}
				s.value = quantile(s.latencies, 0.5).Seconds() * 1e6
				return s, nil
			},
		}, both)
	}
}

type browser struct{ client *http.Client }

func (b browser) get(session, path string) error {
	request, err := http.NewRequest(http.MethodGet, "http://site/"+path, nil)
	if err != nil {
		return err
	}
	if session != "" {
		request.Header.Set("Cookie", "PHPSESSID="+session)
	}
	response, err := b.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: status %d", path, response.StatusCode)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func (b browser) timeRequest(s *sample, session, path string) {
	start := time.Now()
	if err := b.get(session, path); err != nil {
		s.failed++
	} else {
		s.done++
	}
	s.latencies = append(s.latencies, time.Since(start))
}

func (b browser) measureIsolation() (s sample) {
	session := rand.Text()
	var requests sync.WaitGroup
	var finished, failed atomic.Int32
	for range burstSize {
		requests.Go(func() {
			if err := b.get(session, rand.Text()+"?hold_us=300000"); err != nil {
				failed.Add(1)
			}
			finished.Add(1)
		})
	}
	for range time.Tick(20 * time.Millisecond) {
		b.timeRequest(&s, rand.Text(), rand.Text())
		if finished.Load() == burstSize {
			break
		}
	}
	requests.Wait()
	s.failed += int(failed.Load())
	s.value = slices.Max(s.latencies).Seconds() * 1e3
	return s
}
