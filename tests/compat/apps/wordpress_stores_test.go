package apps

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// checkMark has one case for each reason to set the mark. The other tests have their variants.
func (s wordpressFixture) checkMark(t *testing.T) {
	w := s.startSiteWith(t, "mark", siteConfig{workers: 2})
	w.installDropIn()
	expectTitle := func(want, after string) {
		t.Helper()
		if got := w.getPage("/?probe=option&name=blogname"); got != want {
			t.Errorf("after %s, the title is %q, want %q", after, got, want)
		}
	}
	expectTitle("Test site", "the installation")

	endGraceful, restore := w.setOverride("graceful", ""), w.setOverride("socket", w.Path("missing"))
	w.expectScript(`update_option('blogname', 'outage')`, "")
	restore()
	endGraceful()
	expectTitle("outage", "an outage")

	// The daemon refuses this delete for its size, and keeps the connection.
	w.expectScript(`$wpdb->update($wpdb->options, ['option_value' => 'refused'], ['option_name' => 'blogname']);
		$connection = new Coatcheck\WordPress\Connection(Coatcheck\WordPress\Settings::fromEnvironment());
		return get_class($connection->send([['kv.del', ['key' => str_repeat('k', 1 << 20)]]])[0])`, `Coatcheck\ProtocolException`)
	expectTitle("refused", "a refused delete")

	// Plugin Check installs a site this way.
	w.expectScript(`sql("SET sql_mode = ''", 'CREATE TABLE wp_pc_options LIKE wp_options');
		$wpdb->set_prefix('wp_pc_'); $wpdb->insert($wpdb->options, ['option_name' => 'blogname', 'option_value' => 'Plugin Check']);
		wp_cache_flush(); $title = get_option('blogname'); $wpdb->set_prefix('wp_'); return $title`, "Plugin Check")
	expectTitle("refused", "a write under another table prefix")

	other := harness.StartDaemon(t, harness.SocketGroupSetting())
	restore = w.setOverride("socket", other.Socket())
	w.mustRunWP("user", "update", "1", "--user_pass=old")
	restore()
	w.newBrowser().expectBody("/?probe=check-password&value=old", "accepted")
	restore = w.setOverride("socket", other.Socket())
	w.mustRunWP("user", "update", "1", "--user_pass=new")
	restore()
	w.newBrowser().expectBody("/?probe=check-password&value=old", "rejected")

	t.Run("running command", func(t *testing.T) { checkRunningCommand(t, w, other.Socket()) })
	t.Run("transients", func(t *testing.T) { checkTransientsOfOtherStore(t, w, other.Socket()) })
	t.Run("worker", func(t *testing.T) { checkWorkerSeesMark(t, w, other.Socket()) })
}

// checkRunningCommand reads while a command in another store is stopped after its write.
func checkRunningCommand(t *testing.T, w *wordpress, otherSocket string) {
	for _, write := range []string{"WRITE", "sql('BEGIN'); WRITE sql('COMMIT');", "sql('SET autocommit = 0'); WRITE sql('COMMIT');"} {
		const read = `return json_encode(wp_check_password('old', get_userdata(1)->user_pass))`
		w.expectScript(`wp_set_password('old', 1)`, "")
		w.expectScript(read, "true")
		w.runPausingCommand(otherSocket, strings.Replace(write, "WRITE", "wp_set_password('new', 1);", 1)+"pause()", func() {
			if w.runScript(read) != "false" {
				t.Errorf("after %s the old password works", write)
			}
		})
	}
	const keepsResult = `sql('UPDATE wp_posts SET menu_order = menu_order + 1 WHERE ID < 3'); wp_cache_delete(1, 'posts'); return $wpdb->rows_affected`
	if got := w.runPausingCommand(otherSocket, keepsResult, nil); got != "2" {
		t.Errorf("the mark has changed the command's affected rows to %s", got)
	}
}

func checkTransientsOfOtherStore(t *testing.T, w *wordpress, otherSocket string) {
	for _, c := range []struct{ call, result, want string }{
		{`delete_transient('name')`, "true", ""},
		{`set_transient('name', 'new')`, "false", ""},
		{`get_transient('name') ?: set_transient('name', 'computed')`, "false", "old"},
	} {
		w.expectScript(`set_transient('name', 'old')`, "")
		result := w.runPausingCommand(otherSocket, "return json_encode("+c.call+")", nil)
		if got := w.runScript(`return get_transient('name')`); result != c.result || got != c.want {
			t.Errorf("%s = %s, and a page reads %q; want %s and %q", c.call, result, got, c.result, c.want)
		}
	}
}

// checkWorkerSeesMark has no page between another store's write and a worker's read.
func checkWorkerSeesMark(t *testing.T, w *wordpress, otherSocket string) {
	for _, next := range []string{"wp_cache_flush_runtime();", "time_sleep_until(microtime(true) + 1);"} {
		w.expectScript(`update_option('job', 'old', false)`, "")
		got := w.runPausingCommand(w.Socket(), "pause();"+next+"return get_option('job')", func() {
			w.runPausingCommand(otherSocket, `update_option('job', 'new')`, nil)
		})
		if got != "new" {
			t.Errorf("after %s the worker reads %q", next, got)
		}
	}
}

// expectOtherStoreStatus verifies that the command fails with the cause and the remedy.
func (w *wordpress) expectOtherStoreStatus() {
	w.t.Helper()
	if output, err := w.runWP("coatcheck", "status"); err == nil || !strings.Contains(output, "in another store") || !strings.Contains(output, "COATCHECK_DSN") {
		w.t.Errorf("wp coatcheck status = %q, %v; want an error with the cause and the remedy", output, err)
	}
}

// checkCommandOnOtherTenant runs the pool on a tenant's socket, and commands on the main one.
func (s wordpressFixture) checkCommandOnOtherTenant(t *testing.T) {
	w := s.startSiteWith(t, "tenant", siteConfig{workers: 2, settings: "[tenants.shop]\nsocket = 'DIR/shop'\n"})
	harness.Must(t, os.Chmod(w.Path("shop"), 0o666))
	w.config.env["WORDPRESS_POOL_SOCKET"] = w.Path("shop")
	w.pool.Stop()
	w.startPool(harness.NewDir(t))
	w.directBrowsersToPool()
	w.installDropIn()
	site := newLiveSite(w)

	isKept := w.storeTransient()
	w.expectOtherStoreStatus()
	w.mustRunWP("cache", "get", "key", "probe")
	if !isKept(w) {
		t.Error("a command that only reads has flushed the site's cache")
	}
	w.newBrowser().expectBody("/?probe=health", "good")

	w.mustRunWP("user", "update", "1", "--user_pass=command")
	w.mustRunWP("cache", "get", "key", "probe") // must leave the mark to the site
	site.expectPassword("command", site.password)
	w.newBrowser().expectBody("/?probe=health", "recommended")
	for _, command := range [][]string{{"cache", "flush"}, {"cache", "flush-group", "transient"}, {"coatcheck", "flush"}} {
		isKept = w.storeTransient()
		if w.mustRunWP(command...); isKept(w) {
			t.Errorf("wp %s has not reached the site's cache", command)
		}
	}

	defer w.setOverride("socket", w.Path("shop"))()
	if output := w.mustRunWP("coatcheck", "status"); !strings.Contains(output, "Warning:  Within the last day") {
		t.Errorf("wp coatcheck status on the site's socket = %q, want a warning", output)
	}
	isKept = w.storeTransient()
	w.mustRunWP("user", "update", "1", "--user_pass=remedy")
	site.expectPassword("remedy", site.password)
	if !isKept(w) {
		t.Error("a command on the site's socket has flushed the cache")
	}
}

// checkTwoStores gives each of two hosts a standalone daemon, and then replaces the site's.
func (s wordpressFixture) checkTwoStores(t *testing.T) {
	a, b := s.startTwoHosts(t, "stores", siteConfig{extension: true, workers: 2})
	a.installDropIn()
	b.copyDropIn(pluginDropIn)
	password := ""
	expectPassword := func(current string) {
		t.Helper()
		for _, w := range []*wordpress{a, b, a, b} {
			w.newBrowser().expectBody("/?probe=check-password&value="+password, "rejected")
			w.newBrowser().expectBody("/?probe=check-password&value="+current, "accepted")
		}
		password = current
	}
	for _, w := range []*wordpress{a, b, a, b} {
		next := rand.Text()
		w.newBrowser().expectBody("/?probe=set-password&value="+next, "set")
		expectPassword(next)
	}
	isKept := a.storeTransient()
	b.newBrowser().expectBody("/?probe=health", "critical")
	b.expectOtherStoreStatus()
	if !isKept(a) {
		t.Error("a host that only reads keeps flushing the other's cache")
	}

	// The second host takes the cache while the first is in the middle of a request.
	a.runPausingScript(`pause(); wp_set_password('overlap', 1)`, func() {
		b.expireRecord("taken")
		b.storeTransient()
		b.newBrowser().expectBody("/?probe=check-password&value="+password, "accepted")
	})
	b.newBrowser().expectBody("/?probe=check-password&value="+password, "rejected")

	site := newLiveSite(b)
	replacement := harness.StartDaemon(t, harness.SocketGroupSetting())
	agent := harness.StartCluster(t, "").StartAgent(harness.SocketGroupSetting())
	for _, replace := range []func(){
		func() { b.expireRecord("") },
		func() { b.setOverride("socket", replacement.Socket()) },
		func() { b.setOverride("socket", agent.Socket()) },
	} {
		replace()
		b.mustRunWP("coatcheck", "flush")
		b.storeTransient()
		site.changePassword(b)
	}
	a.setOverride("socket", agent.Socket())
	newLiveSite(a, b).changePassword(b)
}

// checkClonedHost starts a second host from a copy of the first one's data directory.
func (s wordpressFixture) checkClonedHost(t *testing.T) {
	harness.SkipAgentRun(t, "copies a standalone daemon's data")
	const changeMachine = `$settings = Coatcheck\WordPress\Settings::fromEnvironment(); $records = $settings->client()->bucket($settings->recordsBucket);
		$records->set('store', substr($records->get('store'), 0, 16) . 'another machine')`
	a, clone := s.startTwoHosts(t, "clone", siteConfig{workers: 2})
	a.installDropIn()
	site := newLiveSite(a)
	a.expectScript(changeMachine, "")
	a.Stop()
	clone.Stop()
	harness.Must(t, os.RemoveAll(clone.Path("data")))
	cp(t, "-a", a.Path("data"), clone.Path("data"))
	a.Start()
	clone.Start()
	clone.copyDropIn(pluginDropIn)
	clone.mustRunWP("cache", "get", "key", "probe")
	for range 2 {
		old := site.password
		site.password = rand.Text()
		a.newBrowser().expectBody("/?probe=set-password&value="+site.password, "set")
		clone.newBrowser().expectBody("/?probe=check-password&value="+old, "rejected")
		clone.newBrowser().expectBody("/?probe=check-password&value="+site.password, "accepted")
	}

	// A cluster's hosts are different machines too.
	agent := harness.StartCluster(t, "").StartAgent(harness.SocketGroupSetting())
	a.setOverride("socket", agent.Socket())
	clone.setOverride("socket", agent.Socket())
	isKept := a.storeTransient()
	a.expectScript(changeMachine, "")
	if !isKept(clone) || !isKept(a) {
		t.Error("a new host has flushed a cluster's cache")
	}
}

// expireRecord deletes one of the records in the site's store, or with "", everything there.
func (w *wordpress) expireRecord(key string) {
	w.t.Helper()
	method, params := "kv.flush", "['bucket' => 'wordpress:', 'by_prefix' => true]"
	if key != "" {
		method, params = "kv.del", "['bucket' => $settings->recordsBucket, 'key' => '"+key+"']"
	}
	w.expectScript(`$settings = Coatcheck\WordPress\Settings::fromEnvironment(); return $settings->client()->call('`+method+`', `+params+`)`, "1")
}

// checkPreviousRelease upgrades one of two hosts, whose daemon stays at the previous release.
func (s wordpressFixture) checkPreviousRelease(t *testing.T) {
	release := harness.PreviousRelease(t)
	upgraded, old := s.startTwoHosts(t, "previous", siteConfig{workers: 2})
	daemon := harness.NewDaemon(t, harness.SocketGroupSetting())
	daemon.Binary = release.Binary
	daemon.Start()
	for _, w := range []*wordpress{upgraded, old} {
		w.setOverride("socket", daemon.Socket())
		w.replacePlugin(release.Root)
		w.installDropIn()
	}
	site := newLiveSite(upgraded, old)
	isKept := old.storeTransient()

	upgraded.replacePlugin(harness.Root)
	site.changePassword(upgraded)
	site.changePassword(old)
	upgraded.mustRunWP("user", "update", "1", "--user_pass=command")
	site.expectPassword("command", site.password)
	if row := old.database.readCacheRow("previous"); !strings.HasSuffix(row, "@1") || !isKept(upgraded) || !isKept(old) {
		t.Errorf("the upgrade has lost the transient, or the row %q names no store", row)
	}

	old.database.rebuildOptionsTable("previous")
	site.changePassword(old)
	site.changePassword(upgraded)

	// An upgraded agent sends fills to servers that do not know them.
	cluster := harness.PrepareCluster(t)
	for _, server := range cluster.Servers {
		server.Binary = release.Binary
	}
	cluster.Bootstrap("")
	upgraded.setOverride("socket", cluster.StartAgent(harness.SocketGroupSetting()).Socket())
	newLiveSite(upgraded).changePassword(upgraded)
	upgraded.expectScript(`return wp_cache_get(1, 'users')->user_login`, "admin")
	if log := upgraded.pool.Log(); strings.Contains(log, "coatcheck: ") {
		t.Errorf("the object cache failed:\n%s", log)
	}
}

// checkReadOnlyDatabase verifies that neither a row that cannot be written nor many marks fill the daemon.
func (s wordpressFixture) checkReadOnlyDatabase(t *testing.T) {
	const name = "readonly"
	w := s.startSiteWith(t, name, siteConfig{workers: 2})
	w.getPage("/?probe=activate&name=coatcheck/coatcheck.php")
	w.database.query(name, "INSERT INTO wp_options (option_name, option_value, autoload) VALUES ('coatcheck_cache', "+
		"CONCAT(REPEAT('0', 16), ' ', REPEAT('a', 16), ' ', REPEAT('b', 16), '@0'), 'no');"+
		"CREATE TRIGGER refuse BEFORE UPDATE ON wp_options FOR EACH ROW SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'read-only'")
	w.copyDropIn(pluginDropIn)
	const countRecords = `$settings = Coatcheck\WordPress\Settings::fromEnvironment();
		return iterator_count($settings->client()->bucket($settings->recordsBucket)->keys())`
	expectRecords := func(limit int, after string) {
		t.Helper()
		if count, err := strconv.Atoi(w.runScript(countRecords)); err != nil || count > limit {
			t.Errorf("%s have left %d records, %v; want at most %d", after, count, err, limit)
		}
	}
	for range 20 {
		w.newBrowser().expectBody("/?probe=health", "critical")
	}
	expectRecords(3, "requests to a read-only database")
	w.database.query(name, "DROP TRIGGER refuse")
	w.storeTransient()

	w.expectScript(`for ($i = 0; $i < 400; $i++) {
			Coatcheck\WordPress\WriteWatcher::current()->requireMark();
			Coatcheck\WordPress\WriteWatcher::current()->noteMissedInvalidation();
			wp_cache_init();
		}`, "")
	expectRecords(256+10, "400 marks")
}

// checkCreationTimeIsRemembered counts the queries of information_schema.
func (s wordpressFixture) checkCreationTimeIsRemembered(t *testing.T) {
	temporary := harness.NewDir(t)
	harness.Must(t, os.Chmod(temporary, 0o777|os.ModeSticky))
	w := s.startSiteWith(t, "creation", siteConfig{workers: 2, ini: []string{"sys_temp_dir=" + temporary}})
	w.installDropIn()
	w.setOverride("save-queries", "")
	const requests = 20
	countQueries := func() (count int, elapsed time.Duration) {
		start := time.Now()
		for range requests {
			switch got := w.runScript(`$own = preg_grep('/coatcheck_cache/', array_column($wpdb->queries, 0));
					return count($own) . ' ' . count(preg_grep('/information_schema/', $own))`); got {
			case "1 1":
				count++
			case "1 0":
			default:
				t.Fatalf("queries of the row, and of the creation time = %q", got)
			}
		}
		return count, time.Since(start)
	}
	if count, elapsed := countQueries(); count > 1+int(elapsed.Seconds()) {
		t.Errorf("%d requests have queried the creation time within %v", count, elapsed)
	}

	directories, err := filepath.Glob(temporary + "/coatcheck-wordpress-*")
	if err != nil || len(directories) != 1 {
		t.Fatalf("directories = %v, %v; want one", directories, err)
	}
	harness.Must(t, os.Chmod(directories[0], 0o777))
	if count, _ := countQueries(); count != requests {
		t.Errorf("%d requests have trusted a directory that others can write", requests-count)
	}
	harness.Must(t, os.Chmod(directories[0], 0o700))

	// A restore within the second must not list the table that the host remembers.
	dump := w.database.dump("creation")
	w.database.awaitNextSecond()
	w.getPage("/?probe=version")
	w.database.query("creation", dump+"UPDATE wp_options SET option_value = 'this is not a valid row' WHERE option_name = 'coatcheck_cache'")
	isKept := w.storeTransient()
	w.database.awaitCreationTimeExpiry()
	if !isKept(w) {
		t.Errorf("the row has listed an outdated table: %s", w.database.readCacheRow("creation"))
	}
}
