// Package gate tests the gate with php-fpm behind nginx and Caddy, using the configurations in
// docs/guides/gate.md.
package gate

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const (
	workers     = 8
	concurrency = 4 // the default of gate.concurrency

	ticketsMetric  = "coatcheck_gate_tickets"
	waitersMetric  = "coatcheck_gate_waiters"
	claimsMetric   = `coatcheck_gate_claims_total{outcome="ok"}`
	admittedMetric = `coatcheck_gate_requests_total{outcome="admitted"}`
)

// copyPackages copies the Composer packages to where php-fpm's user can read them.
var copyPackages = sync.OnceValue(func() error {
	for _, name := range []string{"composer", "tests/compat/packages"} {
		source := os.DirFS(filepath.Join(harness.Root, name))
		if err := os.CopyFS(filepath.Join(harness.Dir, name), source); err != nil {
			return err
		}
	}
	return nil
})

// options describes a site. The zero value is nginx with the extension.
type options struct {
	server   string   // "nginx" or "caddy"
	claimant string   // "extension", "composer" or "wordpress"
	env      []string // overrides the daemon's settings
	edits    []string // see harness.WebConfig
	// shortTimeout keeps the documented 1 s timeout for /try, which a busy machine can exceed.
	shortTimeout bool
}

// site is a web server, php-fpm and a daemon. Tickets do not expire, so a leak fails the test.
type site struct {
	*harness.Daemon
	t      *testing.T
	web    *harness.WebServer
	client *http.Client
}

func startSite(t *testing.T, o options) *site {
	t.Helper()
	harness.RequirePHP(t)
	harness.Must(t, copyPackages())
	d := harness.NewDaemon(t, harness.SocketGroupSetting()+harness.GateSetting+
		"gate.claim_timeout = '1h'\ndata = 'DIR/data'\n")
	d.Env = o.env
	harness.Must(t, os.CopyFS(d.Path("www"), os.DirFS(harness.Root+"/tests/gate/www")))
	d.Start()
	d.AwaitLog("msg=ready")
	harness.MkdirForWorkers(t, d.Path("var"))

	ini := d.SessionIni()
	autoloader := "/tests/compat/packages/bootstrap.php"
	if o.claimant == "composer" || o.claimant == "wordpress" {
		ini = []string{"auto_prepend_file=" + harness.Scripts + "/prepend.php"}
	}
	if o.claimant == "wordpress" {
		autoloader = "/composer/wordpress/autoload.php"
	}
	s := &site{Daemon: d, t: t}
	harness.StartPool(t, d.Dir, harness.PoolConfig{
		Workers: workers,
		Ini:     append(ini, "post_max_size=64M", "error_log=DIR/var/php.log"),
		Conf:    []string{"env[AUTOLOADER]=" + harness.Dir + autoloader, "env[TEST_ROOT]=DIR"},
	})
	cfg := harness.WebConfig{Daemon: d, Docroot: d.Path("www"), Edits: o.edits}
	if !o.shortTimeout {
		cfg.Edits = append([]string{"timeout 1s", "timeout 60s"}, o.edits...)
	}
	if o.server == "caddy" {
		s.web = harness.StartCaddy(t, cfg)
	} else {
		s.web = harness.StartNginx(t, cfg)
	}
	s.client = s.web.NewClient()
	return s
}

func forEachServer(t *testing.T, o options, test func(*testing.T, *site)) {
	for _, o.server = range []string{"nginx", "caddy"} {
		t.Run(o.server, func(t *testing.T) { test(t, startSite(t, o)) })
	}
}

func forEachClaimant(t *testing.T, o options, test func(*testing.T, *site)) {
	for _, o.claimant = range []string{"extension", "composer", "wordpress"} {
		t.Run(o.claimant, func(t *testing.T) { test(t, startSite(t, o)) })
	}
}

// request is an HTTP request in progress.
type request struct {
	t          *testing.T
	disconnect context.CancelFunc
	done       chan struct{}
	status     int
	body       []byte
	err        error
}

// send starts a request. An empty session sends no cookie; headers are name-value pairs.
func (s *site) send(path, session string, body []byte, headers ...string) *request {
	s.t.Helper()
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	r := &request{t: s.t, disconnect: cancel, done: make(chan struct{})}
	req, err := http.NewRequestWithContext(ctx, method, "http://site"+path, bytes.NewReader(body))
	harness.Must(s.t, err)
	if session != "" {
		req.Header.Set("Cookie", "theme=dark; PHPSESSID="+session)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	go func() {
		defer close(r.done)
		response, err := s.client.Do(req)
		if err != nil {
			r.err = err
			return
		}
		defer response.Body.Close()
		r.status = response.StatusCode
		r.body, r.err = io.ReadAll(response.Body)
	}()
	return r
}

func (s *site) get(path, session string) *request { return s.send(path, session, nil) }

func (r *request) expectStatus(want int) {
	r.t.Helper()
	<-r.done
	if r.err != nil || r.status != want {
		r.t.Fatalf("status %d, error %v, want status %d: %.500s", r.status, r.err, want, r.body)
	}
}

// output is what index.php prints.
type output struct {
	N, Body  int
	Ticket   string `json:"COATCHECK_GATE_TICKET"`
	URI      string `json:"REQUEST_URI"`
	Query    string `json:"QUERY_STRING"`
	Method   string `json:"REQUEST_METHOD"`
	PathInfo string `json:"PATH_INFO"`
}

// expectOK fails the test unless index.php completed without a warning.
func (r *request) expectOK() (out output) {
	r.t.Helper()
	r.expectStatus(http.StatusOK)
	if err := json.Unmarshal(r.body, &out); err != nil {
		r.t.Fatalf("%v: %.500s", err, r.body)
	}
	return out
}

// blockedRequest has claimed its ticket, and stays in PHP until resume is called.
type blockedRequest struct {
	*request
	pid        int
	resumeFile string
}

func (s *site) block(session, query string) *blockedRequest {
	s.t.Helper()
	claims := s.Metric(claimsMetric)
	pidFile := s.Path("var/" + rand.Text())
	b := &blockedRequest{resumeFile: pidFile + ".resume"}
	b.request = s.get(fmt.Sprintf("/?pid_file=%s&resume_file=%s&%s", pidFile, b.resumeFile, query), session)
	harness.Eventually(s.t, harness.Timeout, "the request is in PHP", func() (bool, string) {
		text, err := os.ReadFile(pidFile)
		if err == nil {
			b.pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		}
		return err == nil, fmt.Sprint(err)
	})
	s.AwaitMetric(claimsMetric, claims+1)
	return b
}

func (b *blockedRequest) resume() { harness.Must(b.t, os.WriteFile(b.resumeFile, nil, 0o644)) }

// occupySlots fills all slots of a session until the returned function is called.
func (s *site) occupySlots(session string) (resume func()) {
	s.t.Helper()
	var blocked []*blockedRequest
	for range concurrency {
		blocked = append(blocked, s.block(session, ""))
	}
	return func() {
		for _, b := range blocked {
			b.resume()
			b.expectOK()
		}
	}
}

func (s *site) expectMetric(name string, want float64) {
	s.t.Helper()
	if got := s.Metric(name); got != want {
		s.t.Fatalf("%s = %v, want %v", name, got, want)
	}
}
