package apps

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// checkUpgrade upgrades one of two hosts from 0.1.0, which has no row, first without its drop-in.
func (s wordpressFixture) checkUpgrade(t *testing.T) {
	const firstRequests = 12
	release := harness.FirstRelease(t)
	upgraded, old := s.startTwoHosts(t, "upgrade", siteConfig{workers: firstRequests})
	old.setOverride("socket", upgraded.Socket())
	for _, w := range []*wordpress{upgraded, old} {
		w.replacePlugin(release.Root)
		w.installDropIn()
	}
	site := newLiveSite(upgraded, old)
	isKept := old.storeTransient()
	if row := old.database.readCacheRow("upgrade"); row != "" {
		t.Fatalf("0.1.0 has written the row %q", row)
	}

	upgraded.replacePlugin(harness.Root)
	var requests sync.WaitGroup
	for range firstRequests {
		requests.Go(func() {
			body, err := upgraded.newBrowser().get(fmt.Sprint("/?probe=transient&name=kept&start-together=", firstRequests))
			if err != nil || body == "" {
				t.Errorf("a first request found the transient %q, %v", body, err)
			}
		})
	}
	requests.Wait()
	upgraded.mustRunWP("coatcheck", "enable") // updates the drop-in
	site.changePassword(old)
	site.changePassword(upgraded)
	if row := old.database.readCacheRow("upgrade"); countTables(row) != 1 || !isKept(upgraded) || !isKept(old) {
		t.Errorf("the upgrade has lost the transient, or the row %q does not list one table", row)
	}

	// A deployment alters the table, and then serves from a new directory.
	old.database.rebuildOptionsTable("upgrade")
	deployed := s.startHost(t, "upgrade", siteConfig{})
	deployed.setOverride("socket", upgraded.Socket())
	cp(t, filepath.Join(upgraded.content, "object-cache.php"), deployed.content)
	site.hosts = []*wordpress{deployed, old}
	site.changePassword(deployed)
	site.changePassword(old)
}

// countTables returns the number of tables that a row lists. The store's entry is last, and has the time 1.
func countTables(row string) int { return strings.Count(strings.TrimSuffix(row, "@1"), "@") }

// replacePlugin installs the packages of a checkout, and restarts php-fpm to empty its opcode cache.
func (w *wordpress) replacePlugin(root string) {
	w.t.Helper()
	plugin := filepath.Join(w.content, "plugins/coatcheck")
	harness.Must(w.t, os.RemoveAll(plugin))
	cp(w.t, "-rL", "--no-preserve=mode", filepath.Join(root, "composer/wordpress"), plugin)
	cp(w.t, "-rL", "--no-preserve=mode", filepath.Join(root, "composer/client"), filepath.Join(plugin, "client"))
	w.pool.Stop()
	w.startPool(harness.NewDir(w.t))
	w.directBrowsersToPool()
}

// checkReplication runs a site on two primaries, and then reads from one of them as from a replica.
func (s wordpressFixture) checkReplication(t *testing.T) {
	const name = "replicated"
	servers := startPrimaries(t)
	converge := func() {
		servers[0].awaitReplication(servers[1])
		servers[1].awaitReplication(servers[0])
	}
	servers[0].load(name, databaseServer{t, s.socket}.dump(templateDatabase))
	converge()
	var hosts [2]*wordpress
	for i, server := range servers {
		s.socket = server.socket
		hosts[i] = s.startHost(t, name, siteConfig{workers: 2})
		hosts[i].setOverride("socket", hosts[0].Socket())
		hosts[i].getPage("/") // the first visit ever inserts options of core
		converge()
	}
	for _, server := range servers {
		server.query("", "STOP REPLICA")
	}
	// Both find no row. If both inserted one, replication would stop.
	var requests sync.WaitGroup
	for _, w := range hosts {
		w.copyDropIn(pluginDropIn)
		requests.Go(func() {
			if _, err := w.newBrowser().get("/?probe=version"); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	for _, server := range servers {
		server.query("", "START REPLICA")
	}
	for range 2 {
		for _, w := range hosts {
			converge()
			w.awaitPersistentCache()
		}
	}
	converge()
	first, second := servers[0].readCacheRow(name), servers[1].readCacheRow(name)
	if first != second || countTables(first) != 2 {
		t.Fatalf("the primaries have the rows %q and %q, want one that lists both", first, second)
	}
	isKept := hosts[0].storeTransient()
	for i, w := range hosts {
		password := fmt.Sprint("password", i)
		w.newBrowser().expectBody("/?probe=set-password&value="+password, "set")
		converge()
		(&liveSite{t: t, hosts: hosts[:]}).expectPassword(password, fmt.Sprint("password", 1-i))
	}
	if !isKept(hosts[1]) {
		t.Error("two primaries do not share one cache")
	}

	w := hosts[0]
	w.copyDropIn("dropins/db.php")
	w.setOverride("replica", servers[1].socket)
	w.checkLaggingReplica(servers[1], converge)
}

func (w *wordpress) checkLaggingReplica(replica databaseServer, converge func()) {
	w.t.Helper()
	expectNoFlush := func(isKept func(*wordpress) bool, when string) {
		w.t.Helper()
		for range 3 {
			w.newBrowser().expectBody("/?probe=update&name=lag&value="+rand.Text(), "updated")
			if !isKept(w) {
				w.t.Fatal("the cache was flushed while the replica ", when)
			}
		}
	}
	isKept := w.storeTransient()
	replica.query("", "STOP REPLICA")
	expectNoFlush(isKept, "lagged")
	replica.query("", "START REPLICA")

	enable := w.setOverride("disabled", "")
	w.getPage("/?probe=set-password&value=missed")
	enable()
	converge()
	replica.query("", "STOP REPLICA")
	if isKept(w) {
		w.t.Fatal("a missed write did not flush the cache")
	}
	expectNoFlush(w.storeTransient(), "kept showing a cleared mark")
	if row := replica.readCacheRow(w.databaseName); row == w.database.readCacheRow(w.databaseName) {
		w.t.Errorf("the replica does not lag: both servers have the row %q", row)
	}
}

// checkUnusableRow verifies that pages work without a persistent cache, and that the status says why.
func (s wordpressFixture) checkUnusableRow(t *testing.T) {
	const name = "unusable"
	w := s.startHost(t, name, siteConfig{workers: 2})
	w.database.query("", "CREATE DATABASE "+name)
	w.copyDropIn(pluginDropIn)
	expectStatus := func(cause string) {
		t.Helper()
		if output, err := w.runWP("coatcheck", "status"); err == nil || !strings.Contains(output, "is not in use") || !strings.Contains(output, cause) {
			t.Errorf("wp coatcheck status = %q, %v; want an error with %q", output, err, cause)
		}
	}
	expectStatus("cannot be read")
	w.install()
	w.getPage("/?probe=activate&name=coatcheck/coatcheck.php")
	site := newLiveSite(w)
	w.newBrowser().expectBody("/?probe=health", "good")

	expectNoCache := func(cause string) {
		t.Helper()
		expectStatus(cause)
		b := w.newBrowser()
		b.expectBody("/?probe=health", "critical")
		b.expectBody("/?probe=set&name=key&value=x", "set")
		b.expectBody("/?probe=get&name=key", "false")
		w.expectPageContains("/", "Hello world!")
	}
	w.database.rebuildOptionsTable(name)
	w.database.query(name, "CREATE TRIGGER refuse BEFORE UPDATE ON wp_options FOR EACH ROW SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'read-only'")
	expectNoCache("cannot be written: read-only")
	w.database.query(name, "DROP TRIGGER refuse")
	site.changePassword(w)

	setRow := func(row string) {
		w.database.query(name, "UPDATE wp_options SET option_value = '"+row+"' WHERE option_name = 'coatcheck_cache'")
	}
	site.changePasswordDuring(w, func() func() {
		setRow("100% invälid, isn''t it")
		return func() {}
	})

	// The row says that so many other servers have just answered.
	listOtherTables := func(count int, age time.Duration) {
		row := strings.Join(strings.Fields(w.database.readCacheRow(name))[:2], " ")
		for i := range count {
			row += fmt.Sprintf(" %016x@%d", i, time.Now().Add(-age).Unix())
		}
		setRow(row)
	}
	listOtherTables(9, 0)
	w.storeTransient()
	listOtherTables(10, 9*time.Minute)
	expectNoCache("10 new database servers")
	site.changePasswordDuring(w, func() func() { return func() { listOtherTables(10, 11*time.Minute) } })
}

// checkEarlyStart uses the cache of a network from advanced-cache.php and from db.php.
func (w *wordpress) checkEarlyStart() {
	w.t.Helper()
	w.runPHP(filepath.Join(w.app, "make-network.php"))
	w.installDropIn()
	// The name differs from the one that the settings alone give.
	w.database.query(w.databaseName, "UPDATE wp_options SET option_value = CONCAT(REPEAT('0', 16), ' ', REPEAT('a', 16), SUBSTRING(option_value, 34))"+
		" WHERE option_name = 'coatcheck_cache'")
	b := w.newBrowser()
	for _, name := range []string{"db.php", "advanced-cache.php"} {
		w.copyDropIn("dropins/" + name)
		newLiveSite(w).changePassword(w)
		if output := w.mustRunWP("coatcheck", "status"); !strings.Contains(output, "Connection test passed") {
			w.t.Errorf("wp coatcheck status with %s = %q", name, output)
		}
	}
	version := w.getPage("/?probe=version")
	b.expectBody("/?early=page", "'"+version+"'")

	restore := w.setOverride("database-socket", filepath.Dir(w.database.socket)+"/./"+filepath.Base(w.database.socket))
	b.expectBody("/?early=page", "false") // it may be another database
	restore()

	for range 3 {
		w.expectPageContains("/", "Hello world!")
	}
	if queries := w.readQueryCount(); queries != 1 {
		w.t.Errorf("a warm page of a network makes %d queries, want 1", queries)
	}
}

// checkWorkerResumes verifies that a process which has missed a write does not read the old value.
func (w *wordpress) checkWorkerResumes() {
	w.t.Helper()
	w.installDropIn()
	defer w.setOverride("graceful", "")()
	site := newLiveSite(w)
	link := filepath.Join(w.content, "late.sock")
	defer w.setOverride("socket", link)()
	w.newBrowser().expectBody("/?probe=resume&value=resumed&name="+w.Socket(), "accepted")
	site.expectPassword("resumed", site.password)
}

// checkWriteInDestructor verifies that the mark follows a request's last write, and that setting it
// does not end a transaction early.
func (w *wordpress) checkWriteInDestructor() {
	w.t.Helper()
	w.installDropIn()
	site := newLiveSite(w)
	defer w.setOverride("graceful", "")()
	for _, override := range []string{"socket", "disabled"} {
		if override == "disabled" {
			w.getPage("/?probe=activate&name=none") // leaves only the drop-in
		}
		password := rand.Text()
		restore := w.setOverride(override, w.Path("missing"))
		w.newBrowser().expectBody("/?probe=set-password-last&value="+password, "set")
		restore()
		site.expectPassword(password, site.password)
		w.newBrowser().expectBody("/?probe=option&name=committed", password)
	}
}

const pluginDropIn = "plugins/coatcheck/dropin/object-cache.php"

// copyDropIn copies a file to wp-content, to which its path is relative.
func (w *wordpress) copyDropIn(path string) {
	w.t.Helper()
	cp(w.t, filepath.Join(w.content, path), w.content)
}
