// Package flood checks that anonymous traffic through php-fpm cannot stop a site, and compares what
// it costs the site's visitors with Redis.
package flood

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// shop is a php-fpm pool that serves shop.php.
type shop struct {
	client *http.Client
	node   *harness.Daemon // nil for Redis
	pace   *harness.Pace   // of the attack
}

// page is a response of shop.php.
type page struct {
	ID     string `json:"id"`
	Form   bool   `json:"form"`
	User   string `json:"user"`
	Items  int    `json:"items"`
	Cached bool   `json:"cached"`
	Order  int    `json:"order"`
}

func startShop(t *testing.T, ini ...string) *shop {
	dir := harness.NewDir(t)
	harness.StartPool(t, dir, harness.PoolConfig{Ini: append(ini, "session.use_strict_mode=1", "session.gc_maxlifetime=3600")})
	transport := &harness.FastCGI{Socket: filepath.Join(dir, "fpm.sock"), Docroot: harness.Scripts}
	return &shop{client: &http.Client{Timeout: harness.Timeout, Transport: transport}}
}

func startCoatcheckShop(t *testing.T, limit int) *shop {
	settings := fmt.Sprintf("data = 'DIR/data'\nresp = 'unix:DIR/resp'\nmemory.limit = '%d'\n", limit)
	node := harness.StartDaemon(t, settings+harness.SocketGroupSetting())
	if node.Cluster != nil {
		// A write evicts only from its leader's groups. At these limits, the first group that a server
		// takes over holds about eight sessions, which the other leaders' writes in flight can outweigh.
		node.Cluster.AwaitBalance()
	}
	s := startShop(t, append(node.SessionIni(), "coatcheck.label_key=user")...)
	s.node = node
	return s
}

func startRedisShop(t *testing.T, limit int) *shop {
	return startShop(t, harness.RedisSessionIni(harness.StartLRURedis(t, limit))...)
}

// request performs an action in the session id, or without a cookie if id is empty. A PHP warning is
// an error.
func (s *shop) request(id, action string, query ...string) (p page, err error) {
	r, err := http.NewRequest(http.MethodGet, "http://shop/shop.php?action="+action+"&"+strings.Join(query, "&"), nil)
	if err != nil {
		return p, err
	}
	if id != "" {
		r.Header.Set("Cookie", "PHPSESSID="+id)
	}
	response, err := s.client.Do(r)
	if err != nil {
		return p, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return p, err
	}
	if json.Unmarshal(body, &p) != nil {
		return p, fmt.Errorf("%s: %.400s", action, strings.TrimSpace(string(body)))
	}
	return p, nil
}

func (s *shop) mustRequest(t *testing.T, id, action string, query ...string) page {
	t.Helper()
	p, err := s.request(id, action, query...)
	harness.Must(t, err)
	return p
}

// logIn submits a login form. It returns the new session ID, once a further request has shown that
// the user is logged in.
func (s *shop) logIn(form, user string) (string, error) {
	p, err := s.request(form, "login", "user="+user)
	if err != nil {
		return "", err
	}
	p, err = s.request(p.ID, "browse")
	if err == nil && p.User != user {
		err = fmt.Errorf("%s is not logged in", user)
	}
	return p.ID, err
}

func (s *shop) mustLogIn(t *testing.T, user string) string {
	t.Helper()
	id, err := s.logIn(s.mustRequest(t, "", "form").ID, user)
	harness.Must(t, err)
	return id
}

// useServices takes a lock, writes to the cache and issues an order number, which must be order.
func (s *shop) useServices(order int) error {
	p, err := s.request("", "services")
	if err == nil && (!p.Cached || p.Order != order) {
		err = fmt.Errorf("cached = %t and order number = %d, want true and %d", p.Cached, p.Order, order)
	}
	return err
}

// sumMetric adds up a metric of all stores.
func (s *shop) sumMetric(name string) (sum float64) {
	for _, d := range s.node.Stores() {
		sum += d.Metric(name)
	}
	return sum
}

// forEachPace runs test on a new shop at each pace.
func forEachPace(t *testing.T, limit int, test func(*testing.T, *shop)) {
	harness.ForEachPace(t, limit, func(t *testing.T, pace *harness.Pace) {
		s := startCoatcheckShop(t, limit)
		s.pace = pace
		test(t, s)
	})
}
