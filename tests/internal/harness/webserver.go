package harness

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// GateSetting is the line of a daemon's settings that StartNginx and StartCaddy require.
const GateSetting = "gate.address = 'unix:DIR/gate.sock'\n"

// WebConfig adapts a web server configuration of docs/guides/gate.md to a test.
type WebConfig struct {
	// Daemon's directory holds gate.sock and the pool's fpm.sock.
	Daemon  *Daemon
	Docroot string
	// Edits are pairs of a substring that must occur in the configuration and its replacement.
	Edits []string
}

// WebServer is a running nginx or Caddy.
type WebServer struct {
	*Process
	dir string
}

// StartNginx starts nginx with the documented configuration.
func StartNginx(t testing.TB, cfg WebConfig) *WebServer {
	t.Helper()
	dir := NewDir(t)
	conf := `daemon off; worker_processes 1; pid @WEB@/nginx.pid; error_log stderr;
events { worker_connections 1000; }
http {
	access_log off; client_max_body_size 64m;
	client_body_temp_path @WEB@/body; proxy_temp_path @WEB@/proxy; fastcgi_temp_path @WEB@/fastcgi;
	uwsgi_temp_path @WEB@/uwsgi; scgi_temp_path @WEB@/scgi;
`
	if Worker != nil { // php-fpm's socket belongs to the user that runs the tests
		conf = "user root;" + conf
	}
	conf += cfg.render(t, "nginx",
		"listen 80;", "listen unix:@WEB@/h2.sock http2; listen unix:@WEB@/web.sock;",
		"include fastcgi_params;", "include /etc/nginx/fastcgi_params;") + "}\n"
	cmd := exec.Command(check.RequireProgram(t, "nginx"), "-c", dir+"/conf", "-e", "stderr")
	return startWebServer(t, dir, conf, cmd, "web.sock", "h2.sock")
}

// StartCaddy starts Caddy with the documented configuration.
func StartCaddy(t testing.TB, cfg WebConfig) *WebServer {
	t.Helper()
	dir := NewDir(t)
	conf := "{\n\tadmin off\n\tgrace_period 100ms\n}\n" + cfg.render(t, "caddy",
		"http://localhost {", "http://site {\n\tbind unix/@WEB@/web.sock",
		"http://127.0.0.1:8130 {", "http:// {",
		"127.0.0.1:8130", "unix/@WEB@/pass.sock",
		"bind 127.0.0.1", "bind unix/@WEB@/pass.sock")
	cmd := exec.Command(check.RequireProgram(t, "caddy"), "run", "--adapter", "caddyfile", "--config", dir+"/conf")
	cmd.Env = append(Environment(), "HOME="+dir, "XDG_DATA_HOME="+dir, "XDG_CONFIG_HOME="+dir)
	return startWebServer(t, dir, conf, cmd, "web.sock", "pass.sock")
}

func (cfg WebConfig) render(t testing.TB, language string, edits ...string) string {
	t.Helper()
	page, err := os.ReadFile(Root + "/docs/guides/gate.md")
	Must(t, err)
	_, block, _ := strings.Cut(string(page), "```"+language+"\n")
	block, _, _ = strings.Cut(block, "```")
	edits = append(edits, cfg.Edits...)
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(block, edits[i]) {
			t.Fatalf("the %s configuration in docs/guides/gate.md lacks %q", language, edits[i])
		}
		block = strings.ReplaceAll(block, edits[i], edits[i+1])
	}
	return strings.NewReplacer(
		"/run/coatcheck/gate.sock", cfg.Daemon.Path("gate.sock"),
		"/run/php/php8.2-fpm.sock", cfg.Daemon.Path("fpm.sock"),
		"/var/www/html", cfg.Docroot,
	).Replace(block)
}

func startWebServer(t testing.TB, dir, conf string, cmd *exec.Cmd, sockets ...string) *WebServer {
	t.Helper()
	Must(t, os.WriteFile(dir+"/conf", []byte(strings.ReplaceAll(conf, "@WEB@", dir)), 0o644))
	w := &WebServer{Process: StartProcess(t, dir+"/log", cmd), dir: dir}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("web server log:\n%s", w.Tail())
		}
	})
	for _, socket := range sockets {
		Eventually(t, Timeout, "the web server listens", func() (bool, string) {
			if !w.Running() {
				t.Fatal("the web server exited")
			}
			conn, err := net.Dial("unix", dir+"/"+socket)
			return err == nil && conn.Close() == nil, fmt.Sprint(err)
		})
	}
	return w
}

// NewClient returns an HTTP/1.1 client for URLs that start with http://site/.
func (w *WebServer) NewClient() *http.Client { return w.newClient("web.sock", nil) }

// NewHTTP2Client is like NewClient, but uses HTTP/2. It requires nginx.
func (w *WebServer) NewHTTP2Client() *http.Client {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	return w.newClient("h2.sock", &protocols)
}

func (w *WebServer) newClient(socket string, protocols *http.Protocols) *http.Client {
	return &http.Client{Timeout: Timeout, Transport: &http.Transport{
		Protocols:           protocols,
		MaxIdleConnsPerHost: 64,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", w.dir+"/"+socket)
		},
	}}
}
