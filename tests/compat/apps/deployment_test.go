package apps

import (
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// application is a way of using sessions. The expected outcomes depend on it.
type application string

const (
	plainPHP  application = "php" // PHP's default, without session.use_strict_mode
	strictPHP application = "php-strict"
	laravel   application = "laravel"
	symfony   application = "symfony"
)

func (a application) isPlainPHP() bool { return a == plainPHP || a == strictPHP }

// handler is a session handler or driver.
type handler string

const (
	fileHandler      handler = "file"  // a control: PHP's files handler, or the framework's file driver
	redisHandler     handler = "redis" // a control: the framework's Redis driver
	extensionHandler handler = "extension"
	composerHandler  handler = "composer"
	packageHandler   handler = "coatcheck" // the package for the framework
)

func (h handler) isControl() bool { return h == fileHandler || h == redisHandler }

// server is a way of running PHP.
type server struct {
	name  string
	start func(*site) *host
}

var (
	phpFPM             = &server{name: "php-fpm", start: startFPMHost}
	longRunningWorkers = &server{name: "workers", start: startWorkerHost}
)

// deploymentConfig holds the options for startDeployment.
type deploymentConfig struct {
	app     application
	handler handler
	agents  bool // use two agents of a cluster instead of a standalone daemon
	server  *server
	// unlocked leaves Laravel's package in its default mode. The other handlers lock by default.
	unlocked bool
	// writesOldStore is set during a migration, in which either store can serve a request.
	writesOldStore bool
}

func (c deploymentConfig) String() string {
	name := string(c.app) + "/" + string(c.handler)
	if c.unlocked {
		name += "+unlocked"
	}
	if c.agents {
		name += "+agents"
	}
	if c.server != phpFPM {
		name += "+" + c.server.name
	}
	return name
}

// isQuick reports whether the quick tier includes the deployment: each of coatcheck's handlers once.
// The controls only confirm the expected outcomes.
func (c deploymentConfig) isQuick() bool {
	return !c.handler.isControl() && !c.agents && c.server == phpFPM && c.app != strictPHP && !c.unlocked
}

// listDeployments returns every combination of application, handler, topology and server.
func listDeployments() (configs []deploymentConfig) {
	for _, app := range []application{laravel, symfony, plainPHP, strictPHP} {
		handlers := []handler{fileHandler, redisHandler, packageHandler}
		if app.isPlainPHP() {
			handlers = []handler{fileHandler, extensionHandler, composerHandler}
		}
		for _, h := range handlers {
			for _, agents := range []bool{false, true} {
				for _, srv := range []*server{phpFPM, longRunningWorkers} {
					if agents && h.isControl() || srv == longRunningWorkers && app.isPlainPHP() {
						continue
					}
					configs = append(configs, deploymentConfig{app: app, handler: h, agents: agents, server: srv})
				}
			}
		}
	}
	return configs
}

// listUnlockedDeployments returns the deployments of Laravel's package, in its default mode.
func listUnlockedDeployments() (configs []deploymentConfig) {
	for _, cfg := range listDeployments() {
		if cfg.app == laravel && cfg.handler == packageHandler {
			cfg.unlocked = true
			configs = append(configs, cfg)
		}
	}
	return configs
}

// deployment is one copy of an application, which one or two hosts serve.
type deployment struct {
	deploymentConfig
	hosts []*host
}

// host is a site that a server runs. The daemon of a control is never started, so
// a control cannot depend on it.
type host struct {
	*site
	url       string
	transport http.RoundTripper
	pids      func(testing.TB) []int // lists the processes that run PHP
}

// maxOverlap is the largest number of requests that a scenario runs concurrently.
const maxOverlap = 6

func startDeployment(t *testing.T, cfg deploymentConfig, cluster *harness.Cluster, redisSocket string) *deployment {
	t.Helper()
	template := siteConfig{
		app: string(cfg.app), workers: maxOverlap,
		ini: []string{"opcache.file_update_protection=0", "opcache.validate_timestamps=0"},
		env: map[string]string{
			"SESSION_DRIVER": string(cfg.handler), "SHOP_SESSIONS": string(cfg.handler),
			"COATCHECK_SESSION_PREFIX": "shop",
		},
	}
	if cfg.unlocked {
		template.env["SHOP_LOCKING"] = "default"
	}
	if cfg.handler == redisHandler {
		template.env["REDIS_SOCKET"] = redisSocket
	}
	if cfg.app.isPlainPHP() {
		template.app = "php"
		// A warning makes the response invalid.
		template.ini = append(template.ini, "display_errors=On", "html_errors=Off", "output_buffering=On",
			"session.use_strict_mode="+strconv.FormatBool(cfg.app == strictPHP))
	}
	if cfg.handler == extensionHandler {
		template.ini = append(template.ini, "session.save_handler=coatcheck")
	}
	dir := installApp(t, template.app)
	harness.MkdirForWorkers(t, filepath.Join(dir, "var/sessions"))

	settings := harness.SocketGroupSetting()
	var daemons []*harness.Daemon
	switch {
	case cfg.handler.isControl():
		daemons = append(daemons, harness.NewDaemon(t, settings))
	case cfg.agents:
		daemons = append(daemons, cluster.StartAgent(settings), cluster.StartAgent(settings))
	default:
		daemons = append(daemons, harness.StartDaemon(t, settings))
	}

	d := &deployment{deploymentConfig: cfg}
	for i, daemon := range daemons {
		s := &site{Daemon: daemon, t: t, config: template, app: dir}
		// The frameworks use the stream transport on the first host, and the extension on the second.
		s.config.extension = cfg.handler == extensionHandler || cfg.handler == packageHandler && i == 1
		d.hosts = append(d.hosts, cfg.server.start(s))
	}
	return d
}

func startFPMHost(s *site) *host {
	s.startPool(s.Dir)
	return &host{site: s, url: s.pool.Web.URL, transport: &http.Transport{MaxIdleConnsPerHost: maxOverlap}, pids: s.pool.Children}
}

func startWorkerHost(s *site) *host {
	workers := newWorkerPool(s)
	return &host{site: s, url: "http://localhost", transport: workers, pids: workers.pids}
}

// countWaiters returns the number of requests that are blocked on a session lock.
func (d *deployment) countWaiters(t *testing.T) (count int) {
	for _, h := range d.hosts {
		if d.handler.isControl() {
			count += h.countFileLockWaiters(t)
		} else {
			count += int(harness.Field(t, h.MustCall("server.status"), "waiters").(int64))
		}
	}
	return count
}

func (h *host) countFileLockWaiters(t *testing.T) (count int) {
	pids := h.pids(t)
	for _, waiter := range harness.FileLockWaiters(t) {
		if slices.Contains(pids, waiter) {
			count++
		}
	}
	return count
}
