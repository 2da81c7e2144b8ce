// Package gate tests the gate with real web servers in front of php-fpm. It takes their
// configuration from docs/gate.md.
package gate

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const workers = 8

// site is a web server with php-fpm, a daemon, and its gate.
type site struct {
	t      *testing.T
	daemon *harness.Daemon
	server *harness.Process
	client *http.Client
}

// newSite starts a site without its web server.
func newSite(t *testing.T) *site {
	t.Helper()
	harness.NeedPHP(t)
	d := harness.StartDaemon(t, harness.ForWorkers()+"gate = 'unix:DIR/gate.sock'\ndata = 'DIR/data'\n")
	harness.StartPool(t, d.Dir, harness.PHP{Workers: workers, Ini: append(d.SessionIni(), "post_max_size=64M")})
	s := &site{t: t, daemon: d}
	var http1 http.Protocols
	http1.SetHTTP1(true)
	s.client = s.newClient("web.sock", &http1)
	return s
}

// newClient returns a client for one of the web server's sockets.
func (s *site) newClient(socket string, protocols *http.Protocols) *http.Client {
	return &http.Client{Timeout: harness.Patience, Transport: &http.Transport{
		Protocols: protocols, MaxIdleConnsPerHost: 64,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", s.daemon.Path(socket))
		},
	}}
}

// configuration returns a code block of docs/gate.md, with the paths of the site. Each pair is a
// text and its replacement.
func (s *site) configuration(language string, pairs ...string) string {
	s.t.Helper()
	page, err := os.ReadFile(harness.Root + "/docs/gate.md")
	harness.Must(s.t, err)
	_, block, found := strings.Cut(string(page), "```"+language+"\n")
	block, _, closed := strings.Cut(block, "```")
	if !found || !closed {
		s.t.Fatalf("docs/gate.md has no configuration for %s", language)
	}
	pairs = append(pairs, "/run/coatcheck/gate.sock", "DIR/gate.sock", "/run/php/php8.2-fpm.sock", "DIR/fpm.sock",
		"/var/www/html", harness.Scripts)
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(block, pairs[i]) {
			s.t.Fatalf("the configuration for %s lacks %q", language, pairs[i])
		}
		block = strings.ReplaceAll(block, pairs[i], pairs[i+1])
	}
	return strings.ReplaceAll(block, "DIR", s.daemon.Dir)
}

// startNginx starts a site with nginx and the configuration of the manual.
func startNginx(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	nginx := harness.Find(s.t, "nginx")
	conf := `daemon off; worker_processes 1; pid DIR/nginx.pid; error_log DIR/nginx.log;
events { worker_connections 2048; }
http {
	access_log off; client_max_body_size 64m;
	client_body_temp_path DIR/body; proxy_temp_path DIR/proxy; fastcgi_temp_path DIR/fastcgi;
	uwsgi_temp_path DIR/uwsgi; scgi_temp_path DIR/scgi;
`
	if harness.Worker != nil { // php-fpm's socket belongs to the user that runs the tests
		conf = "user root;" + conf
	}
	conf = strings.ReplaceAll(conf, "DIR", s.daemon.Dir) +
		s.configuration("nginx", "http://coatcheck/ask;", "http://coatcheck/ask?path=/count;",
			"http://coatcheck/;", "http://coatcheck/?path=/count;", "listen 80;", "listen unix:DIR/web.sock; listen unix:DIR/web2.sock http2;",
			"include fastcgi_params;", "include /etc/nginx/fastcgi_params;") + "}\n"
	s.start(exec.Command(nginx, "-c", s.write("nginx.conf", conf), "-e", s.daemon.Path("nginx.log")))
	return s
}

// startCaddy starts Caddy with the configuration of the manual.
func startCaddy(t *testing.T) *site {
	t.Helper()
	caddy := harness.Find(t, "caddy")
	s := newSite(t)
	conf := "{\n\tadmin off\n}\n" + s.configuration("caddy", "uri /", "uri /?path=/count",
		"http://localhost {", "http://site {\n\tbind unix/DIR/web.sock",
		"http://127.0.0.1:8130 {", "http:// {\n\tbind unix/DIR/pass.sock", "127.0.0.1:8130", "unix/DIR/pass.sock")
	cmd := exec.Command(caddy, "run", "--adapter", "caddyfile", "--config", s.write("Caddyfile", conf))
	cmd.Env = append(harness.Environment(), "HOME="+s.daemon.Dir, "XDG_DATA_HOME="+s.daemon.Dir, "XDG_CONFIG_HOME="+s.daemon.Dir)
	s.start(cmd)
	return s
}

func (s *site) write(name, content string) string {
	s.t.Helper()
	harness.Must(s.t, os.WriteFile(s.daemon.Path(name), []byte(content), 0o644))
	return s.daemon.Path(name)
}

// start starts the web server and waits until it answers.
func (s *site) start(cmd *exec.Cmd) {
	s.t.Helper()
	s.server = harness.StartProcess(s.t, s.daemon.Path("web.log"), cmd)
	harness.Eventually(s.t, harness.Patience, "the web server answers", func() (bool, string) {
		if !s.server.Running() {
			s.t.Fatalf("the web server ended: %s", s.server.Tail())
		}
		a := s.get("no_session.php", "")
		return a.ok(), a.String()
	})
}

// answer is the answer to a request.
type answer struct {
	status int
	body   string
	err    error
	took   time.Duration
}

func (a answer) String() string {
	return fmt.Sprintf("status %d, error %v after %s: %.500s", a.status, a.err, a.took, a.body)
}

// ok reports whether the script ran to its end without a warning.
func (a answer) ok() bool {
	return a.err == nil && a.status == http.StatusOK && strings.HasPrefix(a.body, "{")
}

// get requests a script with a session cookie, or without if id is empty.
func (s *site) get(script, id string) answer { return s.send(s.client, script, id, nil) }

func (s *site) send(client *http.Client, script, id string, body []byte) answer {
	began := time.Now()
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	r, err := http.NewRequest(method, "http://site/"+script, bytes.NewReader(body))
	harness.Must(s.t, err)
	if id != "" {
		r.Header.Set("Cookie", "theme=dark; PHPSESSID="+id)
	}
	response, err := client.Do(r)
	if err != nil {
		return answer{err: err, took: time.Since(began)}
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	return answer{response.StatusCode, string(content), err, time.Since(began)}
}

// together calls f for 0 to n-1 at the same time, and returns the answers.
func together(n int, f func(i int) answer) []answer {
	answers := make([]answer, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { answers[i] = f(i) })
	}
	all.Wait()
	return answers
}

// mustBeOK fails the test unless all scripts ran to their end.
func mustBeOK(t *testing.T, answers ...answer) {
	t.Helper()
	for _, a := range answers {
		if !a.ok() {
			t.Fatalf("a page failed: %s", a)
		}
	}
}

// mustCount fails the test unless the session's next visit has number n.
func (s *site) mustCount(id string, n int) {
	s.t.Helper()
	a := s.get("count.php", id)
	if !a.ok() || !strings.Contains(a.body, `"n":`+strconv.Itoa(n)+",") {
		s.t.Fatalf("visit %d: %s", n, a)
	}
}

// hold begins a request that keeps its session until the returned function is called, which returns
// the answer.
func (s *site) hold(id string) (release func() answer) {
	s.t.Helper()
	until, done := s.daemon.Path("until-"+id), make(chan answer, 1)
	go func() { done <- s.get("count.php?until="+until, id) }()
	harness.Eventually(s.t, harness.Patience, "the session is held", func() (bool, string) {
		locks := s.daemon.Page("/v1/locks")
		return strings.Contains(locks, "count.php"), locks
	})
	return func() answer {
		s.write("until-"+id, "")
		return <-done
	}
}
