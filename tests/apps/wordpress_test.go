package apps

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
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
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

const (
	wordpressCore  = "/usr/share/wordpress"
	wordpressHost  = "site.test"
	wordpressTheme = "twentytwentythree"
)

// TestWordPress installs WordPress once. Each test gets a copy of the files and of the database.
func TestWordPress(t *testing.T) {
	t.Parallel()
	harness.NeedPHP(t)
	server := startWordPressServer(t)
	server.open(t, installed, false).install()
	for name, test := range map[string]func(t *testing.T){
		"works with its daemon and without it, by a stream": func(t *testing.T) {
			server.open(t, "stream", false).worksWithItsDaemonAndWithoutIt()
		},
		"works with its daemon and without it, by the extension": func(t *testing.T) {
			server.open(t, "extension", true).worksWithItsDaemonAndWithoutIt()
		},
		"a flush of one site touches no other site of the network": func(t *testing.T) {
			server.open(t, "network", false).flushesOneSiteOfTheNetwork()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (w *wordpress) worksWithItsDaemonAndWithoutIt() {
	admin := w.visitor()
	w.logIn(admin)
	w.enableCache(admin)

	link := w.publish(admin, "The first post")
	w.comment(admin, link, "A remark of weight")
	w.wantOnPage("/", "The first post")
	w.wantOnPage(link, "A remark of weight")
	if w.plan.extension {
		v := w.visitor()
		v.want("/?probe=cart", "0") // the session's cookie
		v.fillCart("/?probe=add&", "/?probe=cart")
	}

	w.keepsTwentyOptionsChangedAtOnce()
	w.showsTheOptionThatTheDatabaseHas()
	w.checkCounterUnderDatabaseLock()
	w.checkAddHasOneWinner()
	w.buttonsOfThePageWork(admin)
	w.waitsOnceForADaemonThatHangs()
	w.goesOnWithoutItsDaemon(admin)
	w.disableCache(admin)
}

func (w *wordpress) flushesOneSiteOfTheNetwork() {
	admin := w.visitor()
	w.logIn(admin)
	w.enableCache(admin)
	w.php(filepath.Join(w.app, "make-network.php"))
	v := w.visitor()
	v.want("/?probe=flush", "flushed")
	v.want("/?probe=second-site", "2")
	v.want("/?probe=site", "1")
	v.want("/two/?probe=site", "2")

	for _, site := range []string{"", "/two"} {
		v.want(site+"/?probe=set&name=key&value=of"+url.QueryEscape(site), "set")
	}
	v.want("/two/?probe=update&name=blogname&value=Second", "updated")
	v.want("/two/?probe=flush", "flushed")
	v.want("/two/?probe=get&name=key", "false")
	v.want("/?probe=get&name=key", "'of'")
	v.want("/two/?probe=set&name=key&value=again", "set")
	v.want("/?probe=flush", "flushed")
	v.want("/?probe=get&name=key", "false")
	v.want("/two/?probe=get&name=key", "'again'")
	v.want("/two/?probe=option&name=blogname", "Second")
	v.want("/?probe=stale", "")
	v.want("/two/?probe=stale", "")
}

// wordpress is a site on which WordPress runs.
type wordpress struct {
	*site
	// address is that of the web front. The site's name has no port, because sites of a network
	// must not have one.
	address string
	content string // wp-content
}

func (w *wordpress) visitor() *visitor {
	v := w.site.visitor()
	v.client.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", w.address)
	}}
	return v
}

// server is a MariaDB server, and the files of WordPress.
type server struct {
	socket string
	files  string
}

// startWordPressServer starts a database server without a network port, and copies the files.
func startWordPressServer(t *testing.T) server {
	t.Helper()
	for what, missing := range map[string]bool{
		"WordPress (package wordpress)":              !exists(wordpressCore + "/wp-settings.php"),
		"its theme":                                  !exists(filepath.Join(wordpressCore, "wp-content/themes", wordpressTheme)),
		"PHP's extension mysqli (package php-mysql)": exec.Command("php", "-r", "exit(extension_loaded('mysqli') ? 0 : 1);").Run() != nil,
	} {
		if missing {
			harness.Missing(t, what+" is not installed: run tools/install.sh test")
		}
	}
	s := server{socket: harness.StartMariaDB(t), files: filepath.Join(harness.NewDir(t), "files")}
	s.copyFiles(t)
	return s
}

// copyFiles copies WordPress and the plugin. It installs the plugin's files as the plugin's README
// says.
func (s server) copyFiles(t *testing.T) {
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
		cp(t, "-rL", copied[0], to) // with the targets of links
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

// installed is the name of the site on which WordPress is installed.
const installed = "installed"

// copyDatabase is a PHP script that copies the database of that site, if it is there.
const copyDatabase = `
$db = new mysqli("localhost", "root", "", "", 0, getenv("WORDPRESS_DATABASE_SOCKET"));
$name = getenv("WORDPRESS_DATABASE");
$db->query("CREATE DATABASE $name");
foreach ($db->query("SHOW TABLES FROM ` + installed + `")->fetch_all() as [$table]) {
	$db->query("CREATE TABLE $name.$table LIKE ` + installed + `.$table");
	$db->query("INSERT INTO $name.$table SELECT * FROM ` + installed + `.$table");
}`

// open opens a site with WordPress.
func (s server) open(t *testing.T, name string, extension bool) *wordpress {
	t.Helper()
	w := &wordpress{site: open(t, plan{
		app: "wordpress", extension: extension, workers: 8,
		env: map[string]string{"WORDPRESS_DATABASE": name, "WORDPRESS_DATABASE_SOCKET": s.socket},
	})}
	w.address, w.pool.Web.URL = w.pool.Web.Listener.Addr().String(), "http://"+wordpressHost
	public := filepath.Join(w.app, "public")
	w.content = filepath.Join(public, "wp-content")
	cp(t, "-rl", s.files+"/.", public)
	harness.GiveToWorkers(t, w.content)
	harness.GiveToWorkers(t, public)
	w.php("-r", copyDatabase)
	return w
}

// php runs a script on the command line, as the user of the workers.
func (w *wordpress) php(args ...string) string {
	w.t.Helper()
	cmd := exec.Command("php", args...)
	cmd.Env = append(os.Environ(), "COATCHECK_SOCKET="+w.Socket(), "WORDPRESS_HOST="+wordpressHost)
	for name, value := range w.plan.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	out, err := cmd.CombinedOutput()
	if err != nil || len(out) > 0 {
		w.t.Fatalf("php %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func (w *wordpress) install() {
	w.t.Helper()
	body := w.post(w.visitor(), "/wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"A site for tests"}, "user_name": {"admin"}, "admin_password": {"a long passphrase"},
		"admin_password2": {"a long passphrase"}, "pw_weak": {"on"}, "admin_email": {"admin@example.org"}, "blog_public": {"0"},
	})
	if !strings.Contains(body, "wp-login.php") {
		w.t.Fatalf("the installation ended with:\n%s\n%s", body, w.pool.Tail())
	}
}

func (w *wordpress) logIn(v *visitor) {
	w.t.Helper()
	harness.Must(w.t, errOf(v.get("/wp-login.php"))) // sets the cookie that the form expects
	w.post(v, "/wp-login.php", url.Values{"log": {"admin"}, "pwd": {"a long passphrase"}, "testcookie": {"1"}, "redirect_to": {"/wp-admin/index.php"}})
	if body := w.admin(v, "index.php"); !strings.Contains(body, "wp-admin-bar-my-account") {
		w.t.Fatalf("not logged in:\n%s", body)
	}
}

func errOf(_ string, err error) error { return err }

// admin returns a page of wp-admin.
func (w *wordpress) admin(v *visitor, path string) string {
	w.t.Helper()
	body, err := v.get("/wp-admin/" + path)
	harness.Must(w.t, err)
	return body
}

// post sends a form and returns the resulting page. It follows a redirect.
func (w *wordpress) post(v *visitor, path string, form url.Values) string {
	w.t.Helper()
	response, err := v.client.PostForm(w.pool.Web.URL+path, form)
	harness.Must(w.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	harness.Must(w.t, err)
	if response.StatusCode != http.StatusOK {
		w.t.Fatalf("%s: status %d\n%s\n%s", path, response.StatusCode, body, w.pool.Tail())
	}
	return string(body)
}

// page returns a page as a visitor without a login sees it.
func (w *wordpress) page(path string) string {
	w.t.Helper()
	body, err := w.visitor().get(path)
	harness.Must(w.t, err)
	return body
}

func (w *wordpress) wantOnPage(path, text string) {
	w.t.Helper()
	if body := w.page(path); !strings.Contains(body, text) {
		w.t.Fatalf("%s does not show %q:\n%s", path, text, body)
	}
}

const settingsPage = "/wp-admin/options-general.php?page=coatcheck"

// press clicks a button on the plugin's page and returns the result.
func (w *wordpress) press(v *visitor, action string) string {
	w.t.Helper()
	body, err := v.get(settingsPage)
	harness.Must(w.t, err)
	form := regexp.MustCompile(`(?s)name="_wpnonce" value="([0-9a-f]+)"[^>]*>(?:<input[^>]*>){0,2}<input type="hidden" name="coatcheck_action" value="` + action + `"`)
	found := form.FindStringSubmatch(body)
	if found == nil {
		w.t.Fatalf("the page has no button %s:\n%s", action, body)
	}
	return w.outcome(w.post(v, settingsPage, url.Values{"_wpnonce": {found[1]}, "coatcheck_action": {action}}))
}

func (w *wordpress) outcome(body string) string {
	w.t.Helper()
	found := regexp.MustCompile(`(?s)id="coatcheck-outcome"><p>(.*?)</p>`).FindStringSubmatch(body)
	if found == nil {
		w.t.Fatalf("the page tells no outcome:\n%s", body)
	}
	return found[1]
}

func (w *wordpress) enableCache(v *visitor) {
	w.t.Helper()
	w.visitor().want("/?probe=info", "none")
	link := regexp.MustCompile(`plugins\.php\?action=activate&amp;plugin=coatcheck%2Fcoatcheck\.php[^"]*`).FindString(w.admin(v, "plugins.php"))
	if link == "" {
		w.t.Fatal("the plugin is not among the plugins")
	}
	w.admin(v, strings.ReplaceAll(link, "&amp;", "&"))
	if outcome := w.press(v, "enable"); !strings.Contains(outcome, "enabled") {
		w.t.Fatalf("the cache was not enabled: %s", outcome)
	}
	w.visitor().want("/?probe=info", `Coatcheck\WordPress\ObjectCache`)
}

func (w *wordpress) disableCache(v *visitor) {
	w.t.Helper()
	if outcome := w.press(v, "disable"); !strings.Contains(outcome, "disabled") {
		w.t.Fatalf("the cache was not disabled: %s", outcome)
	}
	w.visitor().want("/?probe=info", "none")
	if exists(filepath.Join(w.content, "object-cache.php")) {
		w.t.Error("the drop-in is still there")
	}
}

// publish writes a post by the REST interface and returns its path.
func (w *wordpress) publish(v *visitor, title string) string {
	w.t.Helper()
	return w.save(v, "", title)
}

// save writes a new post, or changes the post at a path, and returns its path.
func (w *wordpress) save(v *visitor, path, title string) string {
	w.t.Helper()
	nonce := w.admin(v, "admin-ajax.php?action=rest-nonce")
	body := strings.NewReader(url.Values{"title": {title}, "status": {"publish"}, "content": {"Text of " + title}}.Encode())
	route := "/index.php?rest_route=/wp/v2/posts" + strings.Replace(path, "/?p=", "/", 1)
	request, err := http.NewRequest(http.MethodPost, w.pool.Web.URL+route, body)
	harness.Must(w.t, err)
	request.Header.Set("X-WP-Nonce", nonce)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := v.client.Do(request)
	harness.Must(w.t, err)
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	harness.Must(w.t, err)
	id := regexp.MustCompile(`^\{"id":(\d+)`).FindSubmatch(answer)
	if response.StatusCode > http.StatusCreated || id == nil {
		w.t.Fatalf("save %q: status %d\n%s", title, response.StatusCode, answer)
	}
	return "/?p=" + string(id[1])
}

func (w *wordpress) comment(v *visitor, post, text string) {
	w.t.Helper()
	w.page(post) // the page is now in the cache, without the comment
	id := strings.TrimPrefix(post, "/?p=")
	w.post(v, "/wp-comments-post.php", url.Values{"comment": {text}, "comment_post_ID": {id}, "comment_parent": {"0"}})
}

// keepsTwentyOptionsChangedAtOnce changes and creates options, each in its own request, all at
// once.
func (w *wordpress) keepsTwentyOptionsChangedAtOnce() {
	w.t.Helper()
	const options = 20
	v := w.visitor()
	for i := range options / 2 {
		v.want(fmt.Sprintf("/?probe=update&name=probe_%d&value=old", i), "updated")
	}
	for round := range 2 {
		var wg sync.WaitGroup
		for i := range options {
			wg.Go(func() {
				path := fmt.Sprintf("/?probe=update&name=probe_%d&value=round%d", i, round)
				if body, err := v.get(path); err != nil || body != "updated" {
					w.t.Errorf("%s: %q, %v", path, body, err)
				}
			})
		}
		wg.Wait()
		v.want("/?probe=cached&name=probe_", strings.TrimSpace(strings.Repeat(fmt.Sprintf("round%d ", round), options)))
		v.want("/?probe=stale", "")
	}
}

// showsTheOptionThatTheDatabaseHas changes one option twice at the same time.
func (w *wordpress) showsTheOptionThatTheDatabaseHas() {
	w.t.Helper()
	v := w.visitor()
	for round := range 50 {
		var wg sync.WaitGroup
		for _, value := range []string{"first", "second"} {
			wg.Go(func() {
				path := fmt.Sprintf("/?probe=update&name=probe_0&value=%s%d", value, round)
				if body, err := v.get(path); err != nil || body != "updated" {
					w.t.Errorf("%s: %q, %v", path, body, err)
				}
			})
		}
		wg.Wait()
		v.want("/?probe=stale", "")
	}
}

// concurrentRequests must not exceed the pool size, because the requests wait for each other.
const concurrentRequests = 6

// probeConcurrently sends identical requests that meet at a barrier, and returns their bodies.
func (w *wordpress) probeConcurrently(query string) []string {
	w.t.Helper()
	path := fmt.Sprintf("/?%s&together=%d", query, concurrentRequests)
	bodies := make([]string, concurrentRequests)
	var wg sync.WaitGroup
	for i := range bodies {
		wg.Go(func() {
			var err error
			if bodies[i], err = w.visitor().get(path); err != nil {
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
	w.visitor().want("/?probe=next-number&together=0", "1")
	distinct := make(map[string]bool)
	for range rounds {
		w.visitor().want("/?probe=option&name=counter", strconv.Itoa(1+len(distinct)))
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
	harness.Eventually(w.t, harness.Patience, "the cache is persistent again", func() (bool, string) {
		w.page("/?probe=set&name=persistent&value=" + value)
		got := w.page("/?probe=get&name=persistent")
		return got == "'"+value+"'", got
	})
}

func (w *wordpress) buttonsOfThePageWork(admin *visitor) {
	w.t.Helper()
	if outcome := w.press(admin, "test"); !strings.Contains(outcome, "written and read") {
		w.t.Errorf("the test of the connection says: %s", outcome)
	}
	v := w.visitor()
	v.want("/?probe=set&name=key&value=x", "set")
	v.want("/?probe=get&name=key", "'x'")
	if outcome := w.press(admin, "flush"); !strings.Contains(outcome, "empty") {
		w.t.Errorf("the flush says: %s", outcome)
	}
	v.want("/?probe=get&name=key", "false")
	v.want("/?probe=set&name=key&value=x", "set")
	for who, visitor := range map[string]*visitor{"a visitor": w.visitor(), "the administrator without a nonce": admin} {
		response, err := visitor.client.PostForm(w.pool.Web.URL+settingsPage, url.Values{"coatcheck_action": {"flush"}, "_wpnonce": {"0123456789"}})
		harness.Must(w.t, err)
		harness.Must(w.t, response.Body.Close())
		if body, err := v.get("/?probe=get&name=key"); err != nil || body != "'x'" {
			w.t.Errorf("%s flushed the cache: %s, %v", who, body, err)
		}
	}
	if bar := w.admin(admin, "index.php"); !strings.Contains(bar, "wp-admin-bar-coatcheck") {
		w.t.Error("the admin bar tells nothing of the cache")
	}
}

func (w *wordpress) waitsOnceForADaemonThatHangs() {
	w.t.Helper()
	// A request that waits for the unresponsive daemon again takes a full timeout longer.
	const clientTimeout = 2 * time.Second
	limit := w.measureMedianLatency() + clientTimeout
	w.Pause(w.t)
	var pages sync.WaitGroup
	for range w.plan.workers { // each of them waits once, all at the same time
		pages.Go(func() {
			if _, err := w.visitor().get("/"); err != nil {
				w.t.Error(err)
			}
		})
	}
	pages.Wait()
	if latency := w.measureMedianLatency(); latency >= limit {
		w.t.Errorf("median latency with an unresponsive daemon = %v, want less than %v", latency, limit)
	}
	w.Resume()
	w.awaitPersistentCache()
}

// measureMedianLatency returns the median time to load the home page.
func (w *wordpress) measureMedianLatency() time.Duration {
	w.t.Helper()
	latencies := make([]time.Duration, 5)
	for i := range latencies {
		start := time.Now()
		w.wantOnPage("/", "The first post")
		latencies[i] = time.Since(start)
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

func (w *wordpress) goesOnWithoutItsDaemon(admin *visitor) {
	w.t.Helper()
	v := w.visitor()
	v.want("/?probe=update&name=probe_0&value=before", "updated")
	w.Kill()
	w.wantOnPage("/", "The first post")
	w.publish(admin, "Written without a daemon")
	w.wantOnPage("/", "Written without a daemon")
	v.want("/?probe=update&name=probe_0&value=meanwhile", "updated")
	v.want("/?probe=update&name=probe_new&value=meanwhile", "updated")
	w.Start()
	w.wantOnPage("/", "Written without a daemon")
	v.want("/?probe=option&name=probe_0", "meanwhile")
	v.want("/?probe=option&name=probe_new", "meanwhile")
	v.want("/?probe=stale", "")
	w.awaitPersistentCache()
}
