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
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// stage is a stage of a migration by dual writes.
type stage string

const (
	stageBefore stage = "before"
	stageShadow stage = "shadow"
	stageLive   stage = "live"
	stageAfter  stage = "after"
)

// dualWritesGuide holds the code blocks of the guide.
type dualWritesGuide struct {
	install, deleteSessions               string
	prependPool, finalPool, memcachedPool string
	script, dotEnv, yaml                  map[stage]string
}

func readDualWritesGuide(t *testing.T) dualWritesGuide {
	const heading = "## Dual writes"
	sh := harness.ReadCodeBlocks(t, migrationGuide, heading, "sh", 2)
	php := harness.ReadCodeBlocks(t, migrationGuide, heading, "php", 2)
	ini := harness.ReadCodeBlocks(t, migrationGuide, heading, "ini", 6)
	yaml := harness.ReadCodeBlocks(t, migrationGuide, heading, "yaml", 3)
	return dualWritesGuide{
		install: sh[0], deleteSessions: sh[1],
		prependPool: ini[0], finalPool: ini[3], memcachedPool: ini[5],
		script: map[stage]string{stageShadow: php[0], stageLive: php[1]},
		dotEnv: map[stage]string{stageShadow: ini[1], stageLive: ini[2], stageAfter: ini[4]},
		yaml:   map[stage]string{stageShadow: yaml[0], stageLive: yaml[1], stageAfter: yaml[2]},
	}
}

// sessionSource is an application and the store that it is leaving.
type sessionSource struct {
	app   application
	store string // files, redis, memcached or psql
	locks bool   // whether that store locks sessions
}

func (s sessionSource) String() string {
	if s.locks {
		return fmt.Sprintf("%s/%s+lock", s.app, s.store)
	}
	return fmt.Sprintf("%s/%s", s.app, s.store)
}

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

// migratingSite is a deployment that follows the guide. Its last host has the extension.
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

	// shadowTimeoutMillis replaces the guide's 250. Beside live hosts, the guide requires the default.
	shadowTimeoutMillis string
}

// startMigratingSite starts a host for each daemon, on the old store.
func startMigratingSite(t *testing.T, source sessionSource, daemons ...*harness.Daemon) *migratingSite {
	harness.RequirePHP(t)
	cfg := deploymentConfig{app: source.app, handler: packageHandler, unlocked: source.app == laravel, writesOldStore: true}
	m := &migratingSite{
		deployment: &deployment{deploymentConfig: cfg},
		t:          t, source: source, guide: readDualWritesGuide(t), dir: harness.NewDir(t), shadowTimeoutMillis: "5000",
	}
	if source.app.isPlainPHP() {
		m.startNativeStore()
		m.extractPackages()
	} else {
		m.env = startOldStore(t, string(source.app), source.store).env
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
	case "memcached":
		path = filepath.Join(m.dir, "memcached.sock")
		server := exec.Command(check.RequireProgram(m.t, "memcached"), "-s", path, "-a", "0777", "-u", "root")
		harness.StartProcess(m.t, path+".log", server).AwaitSocket(m.t, path)
	}
	m.ini = []string{
		"session.save_handler=" + m.source.store, fmt.Sprintf("session.save_path=%q", path),
		fmt.Sprint("session.use_strict_mode=", m.app == strictPHP),
		fmt.Sprint("redis.session.locking_enabled=", m.source.locks), "redis.session.lock_retries=-1",
		"memcached.sess_lock_wait_min=10", "memcached.sess_lock_wait_max=10", "memcached.sess_lock_retries=2000",
		"display_errors=On", "html_errors=Off", "output_buffering=On", // a warning makes the response invalid
	}
}

// extractPackages installs the packages as a site without Composer does.
func (m *migratingSite) extractPackages() {
	check.RequireProgram(m.t, "unzip")
	for _, name := range []string{"client", "session-handler"} {
		writeArchive(m.t, filepath.Join(m.dir, "coatcheck-"+name+"-0.zip"), filepath.Join(harness.Root, "composer", name))
	}
	paths := strings.NewReplacer("/path/to/coatcheck/dist", m.dir, "/opt/coatcheck", m.dir)
	runShell(m.t, m.dir, paths.Replace(m.guide.install))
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
		app: string(m.app), workers: maxOverlap, extension: h == m.rolling[len(m.rolling)-1],
		env: maps.Clone(m.env), conf: slices.Clone(m.conf),
		ini: append([]string{"coatcheck.socket=" + h.daemon.Socket(), "opcache.file_update_protection=0"}, m.ini...),
	}
	if m.app.isPlainPHP() {
		cfg.app = "php"
	}
	dir := installApp(m.t, cfg.app)
	script := filepath.Join(dir, "shop.php")
	adapt := strings.NewReplacer("/opt/coatcheck/shop.php", script, "/opt/coatcheck", m.dir, "250", m.shadowTimeoutMillis).Replace
	switch {
	case m.app == laravel:
		writeFile(m.t, filepath.Join(dir, ".env"), "SESSION_DRIVER="+m.env["SHOP_SESSIONS"]+"\n"+adapt(m.guide.dotEnv[s]))
	case m.app == symfony:
		writeFile(m.t, filepath.Join(dir, "coatcheck.yaml"), adapt(m.guide.yaml[s]))
	case s != stageBefore:
		code, poolLines := m.describePlainRelease(s, cfg.extension)
		writeFile(m.t, script, adapt(code))
		cfg.conf = append(cfg.conf, adapt(poolLines))
	}
	release := &site{Daemon: h.daemon, t: m.t, config: cfg, app: dir}
	release.startPool(harness.NewDir(m.t))
	m.pools = append(m.pools, release.pool)
	return release
}

func (m *migratingSite) describePlainRelease(s stage, hasExtension bool) (script, poolLines string) {
	pathLine := regexp.MustCompile(`.*save_path.*\n`).FindString(m.guide.finalPool)
	switch {
	case s != stageAfter:
		return m.guide.script[s], m.guide.prependPool
	case !hasExtension:
		return strings.Replace(m.guide.script[stageLive], "migrate('live', ", "register(", 1), m.guide.prependPool + pathLine
	case m.source.store == "files":
		return "", strings.Replace(m.guide.finalPool, pathLine, "", 1)
	}
	return "", m.guide.finalPool
}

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

func (m *migratingSite) hasHostIn(s stage) bool {
	return slices.ContainsFunc(m.rolling, func(h *rollingHost) bool { return h.stage == s })
}
