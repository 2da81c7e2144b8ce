//go:build kubernetes

package kubernetes

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// visitor increments the counter of site/index.php.
type visitor struct {
	jar          http.CookieJar
	phpLog       harness.Buffer
	acknowledged int // the counter in the last response
	unknown      int // the requests that have failed since, each of which may have been saved
}

// newVisitors returns visitors who have a session at the given IP.
func newVisitors(t *testing.T, ip string, count int) (visitors []*visitor) {
	for range count {
		jar, err := cookiejar.New(nil)
		harness.Must(t, err)
		v := &visitor{jar: jar}
		harness.Must(t, v.increment(t, ip))
		visitors = append(visitors, v)
	}
	return visitors
}

// request returns the counter from a pod or the Service.
func (v *visitor) request(ip, query string) (int, error) {
	fpm := &harness.FastCGI{Network: "tcp", Socket: ip + ":9000", Docroot: "/srv", Stderr: &v.phpLog}
	client := http.Client{Jar: v.jar, Timeout: harness.Timeout, Transport: fpm}
	response, err := client.Get("http://shop/index.php?" + query)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err
	}
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
	return strconv.Atoi(string(body))
}

// increment returns the error of a failed request, and fails the test if a write was lost.
func (v *visitor) increment(t *testing.T, ip string) error {
	counter, err := v.request(ip, "")
	if err != nil {
		v.unknown++
		return err
	}
	if counter <= v.acknowledged || counter > v.acknowledged+v.unknown+1 {
		log := v.phpLog.String()
		t.Errorf("the counter is %d after %d was acknowledged and %d requests failed; PHP last logged: %s",
			counter, v.acknowledged, v.unknown, log[max(0, len(log)-1000):])
	}
	v.acknowledged = counter
	v.unknown = 0
	return nil
}

// availability says whether requests may fail during a scenario.
type availability int

const (
	alwaysAvailable availability = iota
	outageExpected
)

// underTraffic returns a scenario that runs while the site's visitors use the Service.
func (s *site) underTraffic(want availability, scenario func()) func() {
	return func() {
		s.runWithTraffic(want, scenario)
		s.awaitSessions(s.visitors)
	}
}

func (s *site) runWithTraffic(want availability, scenario func()) {
	var requests, failures atomic.Int64
	var traffic sync.WaitGroup
	ctx, stop := context.WithCancel(s.t.Context())
	defer func() {
		stop()
		traffic.Wait()
		s.t.Logf("%d of %d requests failed", failures.Load(), requests.Load())
	}()
	for _, v := range s.visitors {
		traffic.Go(func() {
			for pace := time.Tick(400 * time.Millisecond); ctx.Err() == nil; <-pace {
				requests.Add(1)
				err := v.increment(s.t, s.serviceIP)
				if err == nil {
					continue
				}
				failures.Add(1)
				if want == alwaysAvailable {
					s.t.Errorf("a request failed: %v", err)
				}
			}
		})
	}
	scenario()
}

// awaitSessions waits until every pod has served every visitor's latest write.
func (s *site) awaitSessions(visitors []*visitor) {
	pods := s.awaitApplication()
	await(s.t, "all pods serve all visitors", func() (bool, string) {
		for _, p := range pods {
			for _, v := range visitors {
				if err := v.increment(s.t, p.Status.PodIP); err != nil {
					return false, err.Error()
				}
			}
		}
		return true, ""
	})
}
