package apps

import (
	"archive/zip"
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// stage is a stage of a migration by dual writes.
type stage string

const (
	stageBefore stage = "before"
	stageTrial  stage = "trial"
	stageShadow stage = "shadow"
	stageLive   stage = "live"
	stageAfter  stage = "after"
)

// stagedSettings are the guide's settings for its first and last step.
type stagedSettings struct{ trial, final string }

func (c stagedSettings) format(s stage) string {
	switch s {
	case stageBefore:
		return ""
	case stageAfter:
		return c.final
	default:
		return strings.Replace(c.trial, string(stageTrial), string(s), 1)
	}
}

// dualWritesGuide holds the code blocks of the guide.
type dualWritesGuide struct {
	deleteSessions               string
	directoryPool, memcachedPool string
	pool, script, dotEnv, yaml   stagedSettings
}

func readDualWritesGuide(t *testing.T) dualWritesGuide {
	read := func(language string, count int) []string {
		return harness.ReadCodeBlocks(t, "migration.md", "## Dual writes", language, count)
	}
	php, ini, yaml := read("php", 2), read("ini", 6), read("yaml", 2)
	return dualWritesGuide{
		deleteSessions: read("sh", 1)[0],
		directoryPool:  ini[1],
		memcachedPool:  ini[5],
		pool:           stagedSettings{trial: ini[0], final: ini[3]},
		script:         stagedSettings{trial: php[0], final: php[1]},
		dotEnv:         stagedSettings{trial: ini[2], final: ini[4]},
		yaml:           stagedSettings{trial: yaml[0], final: yaml[1]},
	}
}

// formatPool returns the pool's lines for a site on a built-in handler.
func (g dualWritesGuide) formatPool(store string, s stage) string {
	lines := strings.Replace(g.pool.format(s), "redis", store, 1)
	if store == "files" {
		return regexp.MustCompile(`.*save_path.*\n`).ReplaceAllString(lines, "")
	}
	return lines
}

// sessionSource is an application and the store that it is leaving.
type sessionSource struct {
	app         application
	store       string // files, redis, rediscluster, memcached or psql
	locks       bool   // whether that store locks sessions
	ownHandler  bool   // plain PHP registers php/RedisHandler.php
	adminValues bool   // the pool uses php_admin_value
}

func (s sessionSource) String() string {
	name := fmt.Sprintf("%s/%s", s.app, s.store)
	if s.locks {
		name += "+lock"
	}
	if s.ownHandler {
		name += "+own-handler"
	}
	if s.adminValues {
		name += "+admin"
	}
	return name
}

func (s sessionSource) usesBuiltInHandler() bool { return s.app.isPlainPHP() && !s.ownHandler }

// rollingHost is a web host whose deploys let running requests finish on the previous release.
type rollingHost struct {
	daemon   *harness.Daemon
	stage    stage
	releases map[stage]*site
	address  atomic.Pointer[url.URL]
}

// RoundTrip implements http.RoundTripper.
func (h *rollingHost) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = h.address.Load().Host
	return http.DefaultTransport.RoundTrip(r)
}

// migratingSite is a deployment that follows the guide. Where the extension is optional, only its
// last host has it.
type migratingSite struct {
	*deployment
	t       *testing.T
	source  sessionSource
	guide   dualWritesGuide
	rolling []*rollingHost
	pools   []*harness.Pool
	dir     string // stands in for /opt/coatcheck

	// The old store's settings.
	env  map[string]string
	ini  []string
	conf []string

	redisNodes []string // the sockets of a Redis Cluster
}

// startMigratingSite starts a host for each daemon, on the old store.
func startMigratingSite(t *testing.T, source sessionSource, daemons ...*harness.Daemon) *migratingSite {
	harness.RequirePHP(t)
	cfg := deploymentConfig{app: source.app, handler: packageHandler, unlocked: source.app == laravel, writesOldStore: true}
	m := &migratingSite{
		deployment: &deployment{deploymentConfig: cfg},
		t:          t, source: source, guide: readDualWritesGuide(t), dir: harness.NewDir(t),
	}
	if source.app.isPlainPHP() {
		m.startNativeStore()
	} else {
		m.env = startOldStore(t, string(source.app), source.store).env
	}
	if source.ownHandler {
		m.extractPackages()
	}
	if source.app == laravel {
		m.env["SHOP_LOCKING"] = "default"
	}
	for _, d := range daemons {
		h := &rollingHost{daemon: d, releases: map[stage]*site{}}
		m.rolling = append(m.rolling, h)
		m.hosts = append(m.hosts, &host{site: &site{Daemon: d}, url: "http://localhost", transport: h})
	}
	m.deployEverywhere(stageBefore)
	if source.store == "psql" {
		m.rolling[0].releases[stageBefore].createSessionsTable()
	}
	return m
}

func (m *migratingSite) startNativeStore() {
	m.env = map[string]string{"SHOP_SESSIONS": "ini"}
	var path string
	switch m.source.store {
	case "files":
		path = filepath.Join(m.dir, "sessions")
		harness.MkdirForWorkers(m.t, path)
	case "redis":
		m.env["REDIS_SOCKET"] = harness.StartRedis(m.t, "--unixsocketperm", "777")
		path = "unix://" + m.env["REDIS_SOCKET"]
	case "rediscluster":
		var seed string
		seed, m.redisNodes = harness.StartRedisCluster(m.t)
		path = "seed[]=" + seed
	case "memcached":
		path = filepath.Join(m.dir, "memcached.sock")
		server := exec.Command(check.RequireProgram(m.t, "memcached"), "-s", path, "-a", "0777", "-u", "root")
		harness.StartProcess(m.t, path+".log", server).AwaitSocket(m.t, path)
	}
	m.ini = []string{
		fmt.Sprint("session.use_strict_mode=", m.app == strictPHP),
		fmt.Sprint("redis.session.locking_enabled=", m.source.locks), "redis.session.lock_retries=-1",
		"memcached.sess_lock_wait_min=10", "memcached.sess_lock_wait_max=10", "memcached.sess_lock_retries=2000",
		"display_errors=On", "html_errors=Off", "output_buffering=On", // a warning makes the response invalid
	}
	if m.source.usesBuiltInHandler() {
		m.ini = append(m.ini, "session.save_handler="+m.source.store, fmt.Sprintf("session.save_path=%q", path))
	}
}

// extractPackages installs the packages as a site without Composer does.
func (m *migratingSite) extractPackages() {
	check.RequireProgram(m.t, "unzip")
	for _, name := range []string{"client", "session-handler"} {
		writeArchive(m.t, filepath.Join(m.dir, "coatcheck-"+name+"-0.zip"), filepath.Join(harness.Root, "composer", name))
	}
	paths := strings.NewReplacer("/path/to/coatcheck/dist", m.dir, "/opt/coatcheck", m.dir)
	commands := harness.ReadCodeBlocks(m.t, "php.md", "## Installation without Composer", "sh", 1)[0]
	runShell(m.t, m.dir, paths.Replace(commands))
}

func writeArchive(t *testing.T, path, dir string) {
	var content bytes.Buffer
	archive := zip.NewWriter(&content)
	harness.Must(t, archive.AddFS(os.DirFS(dir)))
	harness.Must(t, archive.Close())
	writeFile(t, path, content.String())
}

func (m *migratingSite) deployEverywhere(s stage) {
	for _, h := range m.rolling {
		m.deploy(h, s)
	}
}

func (m *migratingSite) deploy(h *rollingHost, s stage) {
	if h.releases[s] == nil {
		h.releases[s] = m.startRelease(h, s)
	}
	address, err := url.Parse(h.releases[s].pool.Web.URL)
	harness.Must(m.t, err)
	h.address.Store(address)
	h.stage = s
}

func (m *migratingSite) startRelease(h *rollingHost, s stage) *site {
	cfg := siteConfig{
		app: string(m.app), workers: maxOverlap, extension: m.source.usesBuiltInHandler() || h == m.rolling[len(m.rolling)-1],
		env: maps.Clone(m.env), conf: slices.Clone(m.conf),
		ini: append([]string{"coatcheck.socket=" + h.daemon.Socket(), "opcache.file_update_protection=0"}, m.ini...),
	}
	if m.app.isPlainPHP() {
		cfg.app = "php"
	}
	dir := installApp(m.t, cfg.app)
	// A paused trial leaves its marker here.
	cfg.env["TMPDIR"] = harness.NewDir(m.t)
	harness.MkdirForWorkers(m.t, cfg.env["TMPDIR"])
	switch {
	case m.app == laravel:
		writeFile(m.t, filepath.Join(dir, ".env"), "SESSION_DRIVER="+m.env["SHOP_SESSIONS"]+"\n"+m.guide.dotEnv.format(s))
	case m.app == symfony:
		writeFile(m.t, filepath.Join(dir, "coatcheck.yaml"), m.guide.yaml.format(s))
	case m.source.ownHandler:
		cfg.env["SHOP_BOOTSTRAP"] = filepath.Join(dir, "bootstrap.php")
		registration := cmp.Or(m.guide.script.format(s), "session_set_save_handler($handler);")
		writeFile(m.t, cfg.env["SHOP_BOOTSTRAP"], fmt.Sprintf(ownHandlerBootstrap, m.dir, registration))
	case m.source.adminValues:
		cfg.conf = append(cfg.conf, strings.ReplaceAll(m.guide.formatPool(m.source.store, s), "php_value", "php_admin_value"))
	default:
		cfg.conf = append(cfg.conf, m.guide.formatPool(m.source.store, s))
	}
	release := &site{Daemon: h.daemon, t: m.t, config: cfg, app: dir}
	release.startPool(harness.NewDir(m.t))
	m.pools = append(m.pools, release.pool)
	return release
}

const ownHandlerBootstrap = `<?php
require '%s/session-handler/autoload.php';
require __DIR__ . '/RedisHandler.php';
$handler = new Outcomes\RedisHandler();
%s`

// deleteOldSessions takes the first step of the way back.
func (m *migratingSite) deleteOldSessions() {
	switch m.source.store {
	case "memcached":
		m.conf = append(m.conf, m.guide.memcachedPool)
		for _, h := range m.rolling {
			clear(h.releases)
		}
	case "files":
		m.runDeletion("files")
	case "rediscluster":
		for _, socket := range m.redisNodes {
			m.env["REDIS_SOCKET"] = socket
			m.runDeletion("phpredis on Redis Cluster, on each primary")
		}
	case "psql":
		m.runDeletion("a database")
	case "redis":
		redis := harness.DialRedis(m.t, m.env["REDIS_SOCKET"])
		cacheKey := laravelKeyPrefix + strings.Repeat("aB", 20)
		redis.Do("SET", cacheKey, `s:6:"cached";`)
		m.runDeletion(cmp.Or(map[application]string{laravel: "Laravel on Redis", symfony: "Symfony on Redis"}[m.app], "phpredis"))
		if keys := redis.Do("KEYS", "*").Elements; len(keys) != 1 || keys[0].Text != cacheKey {
			m.t.Errorf("Redis has the keys %v, want only the cache entry", keys)
		}
	}
}

const laravelKeyPrefix = "shop_database_shop:"

func (m *migratingSite) runDeletion(title string) {
	_, command, found := strings.Cut(m.guide.deleteSessions, "# "+title+"\n")
	if !found {
		m.t.Fatalf("the guide does not delete the sessions of %s", title)
	}
	command, _, _ = strings.Cut(command, "\n\n")
	runShell(m.t, m.dir, strings.NewReplacer(
		"redis-cli", "redis-cli -s "+m.env["REDIS_SOCKET"], "KEY_PREFIX", laravelKeyPrefix,
		"psql", "psql -U postgres -h "+m.env["PGHOST"], "/var/lib/php/sessions", filepath.Join(m.dir, "sessions"),
	).Replace(command))
}

// findMessages returns the lines of all PHP logs in which the migration reports text.
func (m *migratingSite) findMessages(text string) (lines []string) {
	pattern := regexp.MustCompile(`coatcheck migration .*` + text + `.*`)
	for _, pool := range m.pools {
		lines = append(lines, pattern.FindAllString(pool.Log(), -1)...)
	}
	return lines
}

// countPauses returns how often the host's trial has given up on coatcheck.
func (h *rollingHost) countPauses() int {
	return strings.Count(h.releases[stageTrial].pool.Log(), "(trial): failed to reach coatcheck")
}

// resumeTrial ends any pause, which the extension keeps in its workers and the packages in a marker.
func (h *rollingHost) resumeTrial(t *testing.T) {
	release := h.releases[stageTrial]
	killed := release.pool.Children(t)
	for _, pid := range killed {
		harness.Must(t, syscall.Kill(pid, syscall.SIGKILL))
	}
	harness.Eventually(t, harness.Timeout, "php-fpm replaces its workers", func() (bool, string) {
		started := slices.DeleteFunc(release.pool.Children(t), func(pid int) bool { return slices.Contains(killed, pid) })
		return len(started) == release.config.workers, fmt.Sprint(len(started), " new workers")
	})
	harness.Must(t, os.RemoveAll(release.config.env["TMPDIR"]))
	harness.MkdirForWorkers(t, release.config.env["TMPDIR"])
}

func (m *migratingSite) hasHostIn(s stage) bool {
	return slices.ContainsFunc(m.rolling, func(h *rollingHost) bool { return h.stage == s })
}
