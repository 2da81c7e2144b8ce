// Package apps tests the framework integrations end to end. Each test starts a [site]: one of the
// applications in this directory, with its own php-fpm pool and daemon.
//
// Applications and packages are copied, preserving their relative paths, because the php-fpm
// workers may lack permission to read the checkout.
package apps

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// copyPackages copies the Composer packages and the code that the applications share, once.
var copyPackages = sync.OnceValue(func() error {
	for _, name := range []string{"composer", "tests/compat/packages", "tests/compat/apps/shared", "tests/compat/apps/symfony"} {
		if err := os.CopyFS(filepath.Join(harness.Dir, name), os.DirFS(filepath.Join(harness.Root, name))); err != nil {
			return err
		}
	}
	return nil
})

// siteConfig holds the options for startSite.
type siteConfig struct {
	app       string            // the directory under tests/compat/apps
	extension bool              // load coatcheck's extension
	ini       []string          // additional php.ini directives
	conf      []string          // additional lines of the pool's configuration
	env       map[string]string // worker environment; COATCHECK_SOCKET is always set
	settings  string            // additional daemon settings
	workers   int               // defaults to 4
	cluster   *harness.Cluster  // if not nil, the daemon is an agent of it
}

// site is an application with its own daemon and php-fpm.
type site struct {
	*harness.Daemon
	t      *testing.T
	config siteConfig
	app    string // directory of the copied application
	pool   *harness.Pool
}

// startSite starts a daemon and a php-fpm pool for the application. Only its var directory is
// writable.
func startSite(t *testing.T, cfg siteConfig) *site {
	t.Helper()
	harness.RequirePHP(t)
	settings := "data = 'DIR/data'\n" + harness.SocketGroupSetting() + cfg.settings
	s := &site{t: t, config: cfg}
	if cfg.cluster != nil {
		s.Daemon = cfg.cluster.StartAgent(settings)
	} else {
		s.Daemon = harness.StartDaemon(t, settings)
	}
	s.app = installApp(t, cfg.app)
	s.startPool(s.Dir)
	return s
}

// installApp copies an application and returns its directory.
func installApp(t *testing.T, name string) string {
	t.Helper()
	harness.Must(t, copyPackages())
	// The path is three levels deep, as in the checkout.
	dir := filepath.Join(harness.Dir, "tests/compat", filepath.Base(harness.NewDir(t)), name)
	harness.Must(t, os.CopyFS(dir, os.DirFS(filepath.Join(harness.Root, "tests/compat/apps", name))))
	t.Cleanup(func() { os.RemoveAll(filepath.Dir(dir)) })
	harness.MkdirForWorkers(t, filepath.Join(dir, "var"))
	return dir
}

// startPool starts php-fpm with the site's current configuration, and directs all browsers to it.
func (s *site) startPool(dir string) {
	cfg := s.config
	conf := append([]string{"env[COATCHECK_SOCKET]=" + s.Socket()}, cfg.conf...)
	for name, value := range cfg.env {
		conf = append(conf, fmt.Sprintf("env[%s]=%q", name, value))
	}
	s.pool = harness.StartPool(s.t, dir, harness.PoolConfig{
		Workers: cfg.workers, Ini: s.ini(), Conf: conf, Extensions: true,
		Docroot: filepath.Join(s.app, "public"), Fallback: "/index.php",
	})
}

// ini returns the site's php.ini directives.
func (s *site) ini() []string {
	ini := []string{"error_reporting=E_ALL", "display_errors=Off", "log_errors=On", "memory_limit=256M"}
	if s.config.extension {
		ini = append(ini, "extension="+harness.Extension, "coatcheck.socket="+s.Socket())
	}
	return append(ini, s.config.ini...)
}

// environment returns the environment of a process that runs the application.
func (s *site) environment() []string {
	env := append(harness.Environment(), "COATCHECK_SOCKET="+s.Socket())
	for name, value := range s.config.env {
		env = append(env, name+"="+value)
	}
	return env
}

// browser is an HTTP client with its own cookie jar. It is safe for concurrent use.
type browser struct {
	s      *site
	client *http.Client
}

func (s *site) newBrowser() *browser {
	jar, err := cookiejar.New(nil)
	harness.Must(s.t, err)
	return &browser{s, &http.Client{Jar: jar, Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}}
}

// get returns the response body, and an error unless the status is 200.
func (b *browser) get(path string) (string, error) {
	response, err := b.client.Get(b.s.pool.Web.URL + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: status %d: %s\n%s", path, response.StatusCode, body, b.s.pool.Tail())
	}
	return string(body), err
}

// mergeModeEnv configures an application to merge sessions instead of locking them.
var mergeModeEnv = map[string]string{"SHOP_LOCKING": "merge"}

// checkConcurrentWritesMerge verifies that overlapping requests all update one session.
func checkConcurrentWritesMerge(_ *testing.T, s *site) {
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.fillCart("/add?", "/cart")
	b.expectBody("/count", "2")
}

// fillCart adds one item per worker concurrently and verifies that none is lost.
func (b *browser) fillCart(addPath, cartPath string) {
	b.s.t.Helper()
	const items = 4
	var wg sync.WaitGroup
	for i := range items {
		wg.Go(func() {
			if body, err := b.get(fmt.Sprintf("%sitem=%d&concurrency=%d", addPath, i, items)); err != nil || body != "added" {
				b.s.t.Error(body, err)
			}
		})
	}
	wg.Wait()
	b.expectBody(cartPath, fmt.Sprint(items))
}

// expectBody requests path and fails the test unless the response body equals want.
func (b *browser) expectBody(path, want string) {
	b.s.t.Helper()
	if got, err := b.get(path); err != nil || got != want {
		b.s.t.Fatalf("%s: got %q, %v; want %q", path, got, err, want)
	}
}
