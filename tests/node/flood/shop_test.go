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
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// shop is a php-fpm pool that serves shop.php.
type shop struct {
	client *http.Client
	// node serves the pool, and stores hold the data. Both are nil for Redis.
	node   *harness.Daemon
	stores []*harness.Daemon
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

func startCoatcheckShop(t *testing.T, node *harness.Daemon, stores ...*harness.Daemon) *shop {
	s := startShop(t, append(node.SessionIni(), "coatcheck.label_key=user")...)
	s.node = node
	s.stores = stores
	return s
}

func limitSettings(limit int) string {
	return fmt.Sprintf("memory.limit = '%d'\n", limit) + harness.SocketGroupSetting()
}

func startStandaloneShop(t *testing.T, limit int) *shop {
	d := harness.StartDaemon(t, "data = 'DIR/data'\n"+limitSettings(limit))
	return startCoatcheckShop(t, d, d)
}

func startClusterShop(t *testing.T, limit int) *shop {
	cluster := harness.StartCluster(t, limitSettings(limit))
	return startCoatcheckShop(t, cluster.StartAgent(limitSettings(limit)), cluster.Servers...)
}

// startRedisShop gives Redis limit bytes for data, on top of what it uses when it is empty.
func startRedisShop(t *testing.T, limit int) *shop {
	socket := harness.StartRedis(t, "--unixsocketperm", "777", "--maxmemory-policy", "allkeys-lru")
	redis := harness.DialRedis(t, socket)
	used, err := strconv.Atoi(regexp.MustCompile(`used_memory:(\d+)`).FindStringSubmatch(redis.Do("INFO", "memory").Text)[1])
	harness.Must(t, err)
	if reply := redis.Do("CONFIG", "SET", "maxmemory", strconv.Itoa(used+limit)); reply.Text != "OK" {
		t.Fatalf("set the memory limit of Redis: %v", reply)
	}
	return startShop(t, "extension=igbinary", "extension=redis", "session.save_handler=redis",
		`session.save_path="unix://`+socket+`?persistent=1"`, "auto_prepend_file="+filepath.Join(harness.Scripts, "prepend.php"),
		"output_buffering=On", "display_errors=On", "html_errors=Off")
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
	for _, d := range s.stores {
		sum += d.Metric(name)
	}
	return sum
}

// forEachTopology runs test on a standalone daemon, and through an agent unless clusterTier skips that.
func forEachTopology(t *testing.T, limit int, clusterTier func(testing.TB), test func(*testing.T, *shop)) {
	t.Run("standalone", func(t *testing.T) { test(t, startStandaloneShop(t, limit)) })
	t.Run("cluster", func(t *testing.T) {
		clusterTier(t)
		test(t, startClusterShop(t, limit))
	})
}
