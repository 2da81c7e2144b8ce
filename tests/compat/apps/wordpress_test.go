package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var wordpressCore = cmp.Or(os.Getenv("COATCHECK_TEST_WORDPRESS"), "/usr/share/wordpress")

const (
	wordpressHost  = "site.test"
	wordpressTheme = "twentytwentythree"
)

// TestWordPress installs WordPress once. Each test gets a copy of the files and of the database.
func TestWordPress(t *testing.T) {
	t.Parallel()
	harness.RequirePHP(t)
	fixture := newWordPressFixture(t)
	fixture.startSite(t, templateDatabase, false).install()
	for name, test := range map[string]func(t *testing.T){
		"stream": func(t *testing.T) {
			fixture.startSite(t, "stream", false).checkSingleSite()
		},
		"extension": func(t *testing.T) {
			fixture.startSite(t, "extension", true).checkSingleSite()
		},
		"cluster": func(t *testing.T) {
			cluster := harness.StartCluster(t, "")
			w := fixture.startSiteWith(t, "agent", siteConfig{cluster: cluster})
			w.installDropIn()
			fixture.checkHosts(w)
			w.checkQuorumLoss(cluster, fixture.startSite(t, "uncached", false))
		},
		"differential": func(t *testing.T) {
			cfg := siteConfig{extension: true}
			if harness.IsAgentRun() {
				cfg.cluster = harness.StartCluster(t, "")
			}
			fixture.startSiteWith(t, "differential", cfg).checkDifferential()
		},
		"redis-cache": fixture.checkAgainstRedisCache,
		"multisite": func(t *testing.T) {
			fixture.startSite(t, "network", false).checkMultisiteFlush()
		},
		"passwords": func(t *testing.T) {
			harness.SkipAgentRun(t, "passwords-cluster starts its own cluster")
			fixture.checkPasswords(t, "passwords", siteConfig{})
		},
		"passwords-cluster": func(t *testing.T) {
			fixture.checkPasswords(t, "clustered", siteConfig{cluster: harness.StartCluster(t, "")})
		},
		"upgrade":       fixture.checkUpgrade,
		"on-call":       fixture.checkOnCallPage,
		"uninstall":     fixture.checkUninstall,
		"replication":   fixture.checkReplication,
		"sqlite":        fixture.checkSQLite,
		"unusable-row":  fixture.checkUnusableRow,
		"transactions":  fixture.checkTransactions,
		"mark":          fixture.checkMark,
		"two-stores":    fixture.checkTwoStores,
		"tenant":        fixture.checkCommandOnOtherTenant,
		"previous":      fixture.checkPreviousRelease,
		"read-only":     fixture.checkReadOnlyDatabase,
		"creation":      fixture.checkCreationTimeIsRemembered,
		"fills":         fixture.checkSlowReaders,
		"fills-network": fixture.checkSlowReadersInNetwork,
		"fills-cluster": fixture.checkSlowReadersInCluster,
		"clone":         fixture.checkClonedHost,
		"early-start": func(t *testing.T) {
			fixture.startSite(t, "early", true).checkEarlyStart()
		},
		"destructor": func(t *testing.T) {
			fixture.startSite(t, "destructor", false).checkWriteInDestructor()
		},
		"worker": func(t *testing.T) {
			fixture.startSite(t, "worker", false).checkWorkerResumes()
		},
	} {
		t.Run(name, func(t *testing.T) {
			if !slices.Contains([]string{"extension", "transactions", "mark", "fills"}, name) {
				check.Slow(t)
			}
			t.Parallel()
			test(t)
		})
	}
}

func (w *wordpress) checkSingleSite() {
	admin := w.newBrowser()
	w.logIn(admin)
	w.enableCache(admin)

	link := w.publish(admin, "The first post")
	w.addComment(admin, link, "The first comment")
	w.expectPageContains("/", "The first post")
	w.expectPageContains(link, "The first comment")
	if w.config.extension {
		b := w.newBrowser()
		b.expectBody("/?probe=cart", "0") // obtains the session cookie
		b.fillCart("/?probe=add&", "/?probe=cart")
	}

	w.checkConcurrentOptionUpdates()
	w.checkConflictingOptionUpdates()
	w.checkCounterUnderDatabaseLock()
	w.checkAddHasOneWinner()
	w.checkSettingsPage(admin)
	if !testing.Short() { // see check.Slow
		w.checkRestartsFailNoPage()
		w.checkUnresponsiveDaemon()
	}
	w.checkDaemonOutage(admin)
	w.checkPermissionErrorFails()
	w.disableCache(admin)
	w.mustRunWP("coatcheck", "enable")
	newLiveSite(w).checkRestore()
}

func (w *wordpress) checkMultisiteFlush() {
	admin := w.newBrowser()
	w.logIn(admin)
	w.enableCache(admin)
	w.runPHP(filepath.Join(w.app, "make-network.php"))
	b := w.newBrowser()
	b.expectBody("/?probe=flush", "flushed")
	b.expectBody("/?probe=second-site", "2")
	b.expectBody("/?probe=site", "1")
	b.expectBody("/two/?probe=site", "2")

	for _, site := range []string{"", "/two"} {
		b.expectBody(site+"/?probe=set&name=key&value=site"+url.QueryEscape(site), "set")
	}
	b.expectBody("/?probe=get&name=key", "'site'")
	b.expectBody("/two/?probe=update&name=blogname&value=Second", "updated")
	b.expectBody("/two/?probe=flush", "flushed")
	b.expectBody("/two/?probe=get&name=key", "false")
	b.expectBody("/?probe=get&name=key", "false")
	b.expectBody("/two/?probe=option&name=blogname", "Second")
	b.expectBody("/?probe=stale", "")
	b.expectBody("/two/?probe=stale", "")

	w.setOverride("socket", w.Path("missing"))
	w.expectErrorPage("no such socket")
}

// wordpress is a site that runs WordPress.
type wordpress struct {
	*site
	// address is the web server's listen address. URLs use wordpressHost instead, because multisite
	// does not allow a port in the domain.
	address string
	content string // wp-content

	database     databaseServer
	databaseName string
}

func (w *wordpress) newBrowser() *browser {
	b := w.site.newBrowser()
	b.client.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", w.address)
	}}
	return b
}

// wordpressFixture holds the MariaDB server and the WordPress files that all sites share.
type wordpressFixture struct {
	socket string
	files  string
}

// newWordPressFixture starts MariaDB on a Unix socket and copies the WordPress files.
func newWordPressFixture(t *testing.T) wordpressFixture {
	t.Helper()
	for dependency, missing := range map[string]bool{
		"WordPress (package wordpress)":            !exists(wordpressCore + "/wp-settings.php"),
		"the default WordPress theme":              !exists(filepath.Join(wordpressCore, "wp-content/themes", wordpressTheme)),
		"the mysqli extension (package php-mysql)": exec.Command("php", "-r", "exit(extension_loaded('mysqli') ? 0 : 1);").Run() != nil,
	} {
		if missing {
			check.SkipUnlessCI(t, dependency+" is not installed: run tools/dev/install.sh test")
		}
	}
	s := wordpressFixture{socket: startDatabaseServer(t).socket, files: filepath.Join(harness.NewDir(t), "files")}
	s.copyFiles(t)
	return s
}

// copyFiles copies WordPress and installs the plugin as documented.
func (s wordpressFixture) copyFiles(t *testing.T) {
	t.Helper()
	for _, copied := range [][2]string{
		{wordpressCore + "/wp-includes", "wp-includes"},
		{wordpressCore + "/wp-admin", "wp-admin"},
		{wordpressCore + "/wp-content/themes/" + wordpressTheme, "wp-content/themes/" + wordpressTheme},
		{filepath.Join(harness.Root, "composer/wordpress"), "wp-content/plugins/coatcheck"},
		{filepath.Join(harness.Root, "composer/client"), "wp-content/plugins/coatcheck/client"},
		{wordpressCore + "/index.php", "index.php"},
		{wordpressCore + "/wp-blog-header.php", "wp-blog-header.php"},
		{wordpressCore + "/wp-comments-post.php", "wp-comments-post.php"},
		{wordpressCore + "/wp-load.php", "wp-load.php"},
		{wordpressCore + "/wp-login.php", "wp-login.php"},
		{wordpressCore + "/wp-settings.php", "wp-settings.php"},
	} {
		to := filepath.Join(s.files, copied[1])
		harness.Must(t, os.MkdirAll(filepath.Dir(to), 0o755))
		cp(t, "-rL", copied[0], to) // -L dereferences Debian's symlinks
	}
}

func cp(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("cp", args...).CombinedOutput(); err != nil {
		t.Fatalf("cp %v: %v\n%s", args, err, out)
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// templateDatabase holds the fresh installation that other sites are cloned from.
const templateDatabase = "templateDatabase"

// copyDatabase is a PHP script that creates a site's database from templateDatabase.
const copyDatabase = `
$db = new mysqli("localhost", "root", "", "", 0, getenv("WORDPRESS_DATABASE_SOCKET"));
$name = getenv("WORDPRESS_DATABASE");
$db->query("SET sql_mode = ''");
$db->query("CREATE DATABASE $name");
foreach ($db->query("SHOW TABLES FROM ` + templateDatabase + `")->fetch_all() as [$table]) {
	$db->query("CREATE TABLE $name.$table LIKE ` + templateDatabase + `.$table");
	$db->query("INSERT INTO $name.$table SELECT * FROM ` + templateDatabase + `.$table");
}`

// startSite starts a WordPress site with its own copy of the files and the database.
func (s wordpressFixture) startSite(t *testing.T, name string, extension bool) *wordpress {
	t.Helper()
	return s.startSiteWith(t, name, siteConfig{extension: extension})
}

// startSiteWith is like startSite, and completes cfg.
func (s wordpressFixture) startSiteWith(t *testing.T, name string, cfg siteConfig) *wordpress {
	t.Helper()
	w := s.startHost(t, name, cfg)
	w.runPHP("-r", copyDatabase)
	return w
}

// startHost starts a daemon and php-fpm with a copy of the files, for the database of that name.
func (s wordpressFixture) startHost(t *testing.T, name string, cfg siteConfig) *wordpress {
	t.Helper()
	cfg.app = "wordpress"
	cfg.workers = cmp.Or(cfg.workers, 8)
	cfg.env = map[string]string{"WORDPRESS_DATABASE": name, "WORDPRESS_DATABASE_SOCKET": s.socket}
	w := &wordpress{site: startSite(t, cfg), database: databaseServer{t, s.socket}, databaseName: name}
	w.directBrowsersToPool()
	public := filepath.Join(w.app, "public")
	w.content = filepath.Join(public, "wp-content")
	cp(t, "-rl", s.files+"/.", public)
	harness.MkdirForWorkers(t, w.content)
	harness.MkdirForWorkers(t, public)
	return w
}

func (w *wordpress) directBrowsersToPool() {
	w.address = w.pool.Web.Listener.Addr().String()
	w.pool.Web.URL = "http://" + wordpressHost
}

// newPHPCommand returns a command that runs the PHP CLI in the site's environment.
func (w *wordpress) newPHPCommand(args ...string) *exec.Cmd {
	cmd := exec.Command("php", args...)
	cmd.Env = append(os.Environ(), "COATCHECK_SOCKET="+w.Socket(), "WORDPRESS_HOST="+wordpressHost)
	for name, value := range w.config.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}

// runPHP runs the PHP CLI. Any output fails the test.
func (w *wordpress) runPHP(args ...string) {
	w.t.Helper()
	out, err := w.newPHPCommand(args...).CombinedOutput()
	if err != nil || len(out) > 0 {
		w.t.Fatalf("php %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func (w *wordpress) install() {
	w.t.Helper()
	body := w.post(w.newBrowser(), "/wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Test site"}, "user_name": {"admin"}, "admin_password": {"a long passphrase"},
		"admin_password2": {"a long passphrase"}, "pw_weak": {"on"}, "admin_email": {"admin@example.org"}, "blog_public": {"0"},
	})
	if !strings.Contains(body, "wp-login.php") {
		w.t.Fatalf("installation failed:\n%s\n%s", body, w.pool.Tail())
	}
}

func (w *wordpress) logIn(b *browser) {
	w.t.Helper()
	_, err := b.get("/wp-login.php") // sets the test cookie that the login form requires
	harness.Must(w.t, err)
	w.post(b, "/wp-login.php", url.Values{"log": {"admin"}, "pwd": {"a long passphrase"}, "testcookie": {"1"}, "redirect_to": {"/wp-admin/index.php"}})
	if body := w.getAdminPage(b, "index.php"); !strings.Contains(body, "wp-admin-bar-my-account") {
		w.t.Fatalf("not logged in:\n%s", body)
	}
}

// getAdminPage returns the body of a page under /wp-admin.
func (w *wordpress) getAdminPage(b *browser, path string) string {
	w.t.Helper()
	body, err := b.get("/wp-admin/" + path)
	harness.Must(w.t, err)
	return body
}

// post submits a form, follows redirects and returns the response body.
func (w *wordpress) post(b *browser, path string, form url.Values) string {
	w.t.Helper()
	response, err := b.client.PostForm(w.pool.Web.URL+path, form)
	harness.Must(w.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	harness.Must(w.t, err)
	if response.StatusCode != http.StatusOK {
		w.t.Fatalf("%s: status %d\n%s\n%s", path, response.StatusCode, body, w.pool.Tail())
	}
	return string(body)
}

// getPage returns the body of a page as an anonymous user.
func (w *wordpress) getPage(path string) string {
	w.t.Helper()
	body, err := w.newBrowser().get(path)
	harness.Must(w.t, err)
	return body
}

func (w *wordpress) expectPageContains(path, text string) {
	w.t.Helper()
	if body := w.getPage(path); !strings.Contains(body, text) {
		w.t.Fatalf("%s does not show %q:\n%s", path, text, body)
	}
}

const settingsPage = "/wp-admin/options-general.php?page=coatcheck"

// submitAction submits a form on the settings page and returns the resulting notice.
func (w *wordpress) submitAction(b *browser, action string) string {
	w.t.Helper()
	body, err := b.get(settingsPage)
	harness.Must(w.t, err)
	form := regexp.MustCompile(`(?s)name="_wpnonce" value="([0-9a-f]+)"[^>]*>(?:<input[^>]*>){0,2}<input type="hidden" name="coatcheck_action" value="` + action + `"`)
	found := form.FindStringSubmatch(body)
	if found == nil {
		w.t.Fatalf("the page has no button %s:\n%s", action, body)
	}
	return w.parseNotice(w.post(b, settingsPage, url.Values{"_wpnonce": {found[1]}, "coatcheck_action": {action}}))
}

func (w *wordpress) parseNotice(body string) string {
	w.t.Helper()
	found := regexp.MustCompile(`(?s)id="coatcheck-outcome"><p>(.*?)</p>`).FindStringSubmatch(body)
	if found == nil {
		w.t.Fatalf("the page has no result notice:\n%s", body)
	}
	return found[1]
}

func (w *wordpress) enableCache(b *browser) {
	w.t.Helper()
	w.newBrowser().expectBody("/?probe=info", "none")
	link := regexp.MustCompile(`plugins\.php\?action=activate&amp;plugin=coatcheck%2Fcoatcheck\.php[^"]*`).FindString(w.getAdminPage(b, "plugins.php"))
	if link == "" {
		w.t.Fatal("the Plugins screen has no activation link for coatcheck")
	}
	w.getAdminPage(b, strings.ReplaceAll(link, "&amp;", "&"))
	if outcome := w.submitAction(b, "enable"); !strings.Contains(outcome, "enabled") {
		w.t.Fatalf("the cache was not enabled: %s", outcome)
	}
	w.newBrowser().expectBody("/?probe=info", `Coatcheck\WordPress\ObjectCache`)
}

func (w *wordpress) disableCache(b *browser) {
	w.t.Helper()
	if outcome := w.submitAction(b, "disable"); !strings.Contains(outcome, "disabled") {
		w.t.Fatalf("the cache was not disabled: %s", outcome)
	}
	w.newBrowser().expectBody("/?probe=info", "none")
	if exists(filepath.Join(w.content, "object-cache.php")) {
		w.t.Error("the drop-in was not removed")
	}
}

// publish creates a post through the REST API and returns its path.
func (w *wordpress) publish(b *browser, title string) string {
	w.t.Helper()
	return w.savePost(b, "", title)
}

// savePost updates the post at path, or creates one if path is empty, and returns its path.
func (w *wordpress) savePost(b *browser, path, title string) string {
	w.t.Helper()
	nonce := w.getAdminPage(b, "admin-ajax.php?action=rest-nonce")
	body := strings.NewReader(url.Values{"title": {title}, "status": {"publish"}, "content": {"Text of " + title}}.Encode())
	route := "/index.php?rest_route=/wp/v2/posts" + strings.Replace(path, "/?p=", "/", 1)
	request, err := http.NewRequest(http.MethodPost, w.pool.Web.URL+route, body)
	harness.Must(w.t, err)
	request.Header.Set("X-WP-Nonce", nonce)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := b.client.Do(request)
	harness.Must(w.t, err)
	defer response.Body.Close()
	responseBody, err := io.ReadAll(response.Body)
	harness.Must(w.t, err)
	id := regexp.MustCompile(`^\{"id":(\d+)`).FindSubmatch(responseBody)
	if response.StatusCode > http.StatusCreated || id == nil {
		w.t.Fatalf("save %q: status %d\n%s", title, response.StatusCode, responseBody)
	}
	return "/?p=" + string(id[1])
}

func (w *wordpress) addComment(b *browser, post, text string) {
	w.t.Helper()
	w.getPage(post) // warms the cache, so that the comment has to invalidate it
	id := strings.TrimPrefix(post, "/?p=")
	w.post(b, "/wp-comments-post.php", url.Values{"comment": {text}, "comment_post_ID": {id}, "comment_parent": {"0"}})
}

// checkConcurrentOptionUpdates creates and updates distinct options concurrently and verifies that
// no update is lost.
func (w *wordpress) checkConcurrentOptionUpdates() {
	w.t.Helper()
	const options = 20
	b := w.newBrowser()
	for i := range options / 2 {
		b.expectBody(fmt.Sprintf("/?probe=update&name=probe_%d&value=old", i), "updated")
	}
	for round := range 2 {
		var wg sync.WaitGroup
		for i := range options {
			wg.Go(func() {
				path := fmt.Sprintf("/?probe=update&name=probe_%d&value=round%d", i, round)
				if body, err := b.get(path); err != nil || body != "updated" {
					w.t.Errorf("%s: %q, %v", path, body, err)
				}
			})
		}
		wg.Wait()
		b.expectBody("/?probe=cached&name=probe_", strings.TrimSpace(strings.Repeat(fmt.Sprintf("round%d ", round), options)))
		b.expectBody("/?probe=stale", "")
	}
}

// checkConflictingOptionUpdates races two updates of one option and verifies that the cache matches
// the database.
func (w *wordpress) checkConflictingOptionUpdates() {
	w.t.Helper()
	b := w.newBrowser()
	for round := range 50 {
		var wg sync.WaitGroup
		for _, value := range []string{"first", "second"} {
			wg.Go(func() {
				path := fmt.Sprintf("/?probe=update&name=probe_0&value=%s%d", value, round)
				if body, err := b.get(path); err != nil || body != "updated" {
					w.t.Errorf("%s: %q, %v", path, body, err)
				}
			})
		}
		wg.Wait()
		b.expectBody("/?probe=stale", "")
	}
}

// concurrentRequests must not exceed the pool size, because the requests wait for each other.
const concurrentRequests = 6

// probeConcurrently sends identical requests that meet at a barrier, and returns their bodies.
func (w *wordpress) probeConcurrently(query string) []string {
	w.t.Helper()
	path := fmt.Sprintf("/?%s&concurrency=%d", query, concurrentRequests)
	bodies := make([]string, concurrentRequests)
	var wg sync.WaitGroup
	for i := range bodies {
		wg.Go(func() {
			var err error
			if bodies[i], err = w.newBrowser().get(path); err != nil {
				w.t.Errorf("%s: %v", path, err)
			}
		})
	}
	wg.Wait()
	harness.Must(w.t, os.Remove(filepath.Join(w.content, "barrier")))
	return bodies
}

// checkCounterUnderDatabaseLock increments an option under GET_LOCK. All requests have bootstrapped
// before the first takes the lock, so an early read or a late write produces a duplicate.
func (w *wordpress) checkCounterUnderDatabaseLock() {
	w.t.Helper()
	const rounds = 5
	w.newBrowser().expectBody("/?probe=next-number&concurrency=0", "1")
	distinct := make(map[string]bool)
	for range rounds {
		w.newBrowser().expectBody("/?probe=option&name=counter", strconv.Itoa(1+len(distinct)))
		for _, number := range w.probeConcurrently("probe=next-number") {
			distinct[number] = true
		}
	}
	if want := rounds * concurrentRequests; len(distinct) != want {
		w.t.Errorf("got %d distinct numbers, want %d", len(distinct), want)
	}
}

func (w *wordpress) checkAddHasOneWinner() {
	w.t.Helper()
	for _, entry := range []url.Values{
		{"group": {"wc_session_id"}, "name": {"wc_cache_0.12345600 1700000000_42"}},
		{"group": {"probe"}, "name": {"last_changed"}},
		{"group": {"posts"}, "name": {"lock"}},
		{"group": {"options"}, "name": {"lock"}},
	} {
		bodies := w.probeConcurrently("probe=cache-add&" + entry.Encode())
		if winners := strings.Count(strings.Join(bodies, " "), "won"); winners != 1 {
			w.t.Errorf("wp_cache_add of %v had %d winners, want 1", entry, winners)
		}
	}
}

// awaitPersistentCache waits until one request can read what another has cached.
func (w *wordpress) awaitPersistentCache() {
	w.t.Helper()
	value := rand.Text()
	harness.Eventually(w.t, harness.Timeout, "the cache is persistent again", func() (bool, string) {
		w.getPage("/?probe=set&name=persistent&value=" + value)
		got := w.getPage("/?probe=get&name=persistent")
		return got == "'"+value+"'", got
	})
}

func (w *wordpress) checkSettingsPage(admin *browser) {
	w.t.Helper()
	if outcome := w.submitAction(admin, "test"); !strings.Contains(outcome, "test passed") {
		w.t.Errorf("connection test failed: %s", outcome)
	}
	b := w.newBrowser()
	b.expectBody("/?probe=set&name=key&value=x", "set")
	b.expectBody("/?probe=get&name=key", "'x'")
	if outcome := w.submitAction(admin, "flush"); !strings.Contains(outcome, "was flushed") {
		w.t.Errorf("flush failed: %s", outcome)
	}
	b.expectBody("/?probe=get&name=key", "false")
	b.expectBody("/?probe=set&name=key&value=x", "set")
	for role, user := range map[string]*browser{"an anonymous user": w.newBrowser(), "the administrator with an invalid nonce": admin} {
		response, err := user.client.PostForm(w.pool.Web.URL+settingsPage, url.Values{"coatcheck_action": {"flush"}, "_wpnonce": {"0123456789"}})
		harness.Must(w.t, err)
		harness.Must(w.t, response.Body.Close())
		if body, err := b.get("/?probe=get&name=key"); err != nil || body != "'x'" {
			w.t.Errorf("%s flushed the cache: %s, %v", role, body, err)
		}
	}
	statistics := regexp.MustCompile(`wp-admin-bar-coatcheck[^\n]*>Cache: \d+% hits, [1-9]\d* round trips<`)
	if !statistics.MatchString(w.getAdminPage(admin, "index.php")) {
		w.t.Error("the admin bar has no cache statistics")
	}
}

// checkRestartsFailNoPage stops and kills the daemon while requests write to it continuously. An
// agent's servers keep running.
func (w *wordpress) checkRestartsFailNoPage() {
	w.t.Helper()
	b := w.newBrowser()
	for _, stop := range []func(){func() { w.Stop() }, func() { w.Process.Kill() }} {
		ctx, cancel := context.WithCancel(w.t.Context())
		var requests sync.WaitGroup
		for _, path := range []string{"/", "/?probe=flush-groups&name=g&count=500", "/?probe=flush-groups&name=h&count=500"} {
			requests.Go(func() {
				for ctx.Err() == nil {
					if body, err := b.get(path); err != nil || body == "not flushed" {
						w.t.Errorf("%s during a restart: %.100q, %v", path, body, err)
						return
					}
				}
			})
		}
		w.getPage("/") // lets the other requests start
		stop()
		w.Start()
		cancel()
		requests.Wait()
	}
}

func (w *wordpress) checkUnresponsiveDaemon() {
	w.t.Helper()
	defer w.setOverride("graceful", "")()
	w.Pause(w.t)
	before := len(w.pool.Log())
	var requests sync.WaitGroup
	for range w.config.workers {
		requests.Go(func() {
			if _, err := w.newBrowser().get("/"); err != nil {
				w.t.Error(err)
			}
		})
	}
	requests.Wait()
	const laterRequests = 2
	for range laterRequests {
		w.expectPageContains("/", "The first post")
	}
	timeouts := make(map[string]int)
	matches := workerTimeout.FindAllStringSubmatch(w.pool.Log()[before:], -1)
	for _, match := range matches {
		timeouts[match[1]]++
	}
	// The stream transport connects in each request, so each waits once.
	isOncePerWorker := len(timeouts) > 0 && slices.Max(slices.Collect(maps.Values(timeouts))) == 1
	isOncePerRequest := len(matches) == w.config.workers+laterRequests
	if w.config.extension && !isOncePerWorker || !w.config.extension && !isOncePerRequest {
		w.t.Errorf("timeouts by worker = %v, want one per worker with the extension, and otherwise one per request", timeouts)
	}
	if w.config.extension && !strings.Contains(w.pool.Log()[before:], "no response within 2000 ms") {
		w.t.Errorf("the extension did not use the timeout of the object cache:\n%s", w.pool.Tail())
	}
	w.Resume()
	w.awaitPersistentCache()
}

// workerTimeout captures the PID of a worker that waited for the daemon until its timeout.
var workerTimeout = regexp.MustCompile(`child (\d+) said .*no response within`)

func (w *wordpress) checkDaemonOutage(admin *browser) {
	w.t.Helper()
	b := w.newBrowser()
	b.expectBody("/?probe=update&name=probe_0&value=before", "updated")
	w.Kill()
	w.expectErrorPage("connection refused")
	defer w.setOverride("graceful", "")()
	w.expectPageContains("/", "The first post")
	w.publish(admin, "Written without a daemon")
	w.expectPageContains("/", "Written without a daemon")
	b.expectBody("/?probe=update&name=probe_0&value=during-outage", "updated")
	b.expectBody("/?probe=update&name=probe_new&value=during-outage", "updated")
	w.Start()
	w.expectPageContains("/", "Written without a daemon")
	b.expectBody("/?probe=option&name=probe_0", "during-outage")
	b.expectBody("/?probe=option&name=probe_new", "during-outage")
	b.expectBody("/?probe=stale", "")
	w.awaitPersistentCache()
}
