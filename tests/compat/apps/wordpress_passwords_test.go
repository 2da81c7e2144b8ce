package apps

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// liveSite is a site on one or more hosts, whose administrator's password is cached.
type liveSite struct {
	t        *testing.T
	hosts    []*wordpress
	password string
}

func newLiveSite(hosts ...*wordpress) *liveSite {
	s := &liveSite{t: hosts[0].t, hosts: hosts}
	s.changePassword(hosts[0])
	return s
}

// expectPassword verifies that the site accepts only the current password, and leaves it cached.
// The last host goes first, because the first one is the one that had the fault.
func (s *liveSite) expectPassword(current, other string) {
	s.t.Helper()
	s.password = current
	check := func() {
		s.t.Helper()
		for i := range s.hosts {
			b := s.hosts[len(s.hosts)-1-i].newBrowser()
			b.expectBody("/?probe=check-password&value="+other, "rejected")
			b.expectBody("/?probe=check-password&value="+current, "accepted")
		}
	}
	check()
	s.hosts[0].awaitPersistentCache()
	check()
	for _, w := range s.hosts[1:] {
		w.newBrowser().expectBody("/?probe=get&name=persistent", s.hosts[0].getPage("/?probe=get&name=persistent"))
	}
}

func (s *liveSite) changePassword(w *wordpress) {
	s.t.Helper()
	s.changePasswordDuring(w, func() func() { return func() {} })
}

// changePasswordDuring changes the password on a host that has a fault which fails no request.
func (s *liveSite) changePasswordDuring(w *wordpress, startFault func() (end func())) {
	s.t.Helper()
	password := rand.Text()
	endFault := startFault()
	w.newBrowser().expectBody("/?probe=set-password&value="+password, "set")
	endFault()
	s.expectPassword(password, s.password)
}

// interruptPasswordChange starts a fault between the write to the database and that to the cache.
// The request runs the statement before it continues. It returns the response's status.
func (s *liveSite) interruptPasswordChange(statement string, startFault func() (end func())) (status int) {
	s.t.Helper()
	w, password := s.hosts[0], rand.Text()
	barrier := filepath.Join(w.content, "barrier")
	statuses := make(chan int, 1)
	go func() {
		defer close(statuses)
		response, err := w.newBrowser().client.Get(w.pool.Web.URL + "/?probe=interrupt-password&value=" + password + "&name=" + statement)
		if err == nil && response.Body.Close() == nil {
			statuses <- response.StatusCode
		}
	}()
	harness.Eventually(s.t, harness.Timeout, "the request has written to the database", func() (bool, string) {
		return exists(barrier), w.pool.Tail()
	})
	endFault := startFault()
	harness.Must(s.t, os.WriteFile(barrier, []byte(".."), 0o666))
	status = <-statuses
	harness.Must(s.t, os.Remove(barrier))
	endFault()
	s.expectPassword(password, s.password)
	return status
}

// checkPasswords changes a password in each situation that could leave another one in the cache.
func (s wordpressFixture) checkPasswords(t *testing.T, name string, cfg siteConfig) {
	cfg.extension, cfg.workers = true, 2
	a, b := s.startTwoHosts(t, name, cfg)
	stagingFixture := s
	stagingFixture.socket = startDatabaseServer(t).socket
	staging := stagingFixture.startHost(t, name, cfg)
	if cfg.cluster == nil {
		b.setOverride("socket", a.Socket())
		staging.setOverride("socket", a.Socket())
	}
	a.installDropIn()
	b.installDropIn()
	live := newLiveSite(a, b)
	live.checkStagingCopy(staging)
	live.checkRestore()
	live.checkRenamedTables()
	live.checkOutage()
	live.checkHostsWithoutCache()
	live.checkReadOnlyOverload()
	live.checkFullDisk()
	if cfg.cluster != nil {
		live.checkQuorumLoss(cfg.cluster)
	}
}

// checkStagingCopy copies the files and the database to another server, and pushes that back.
func (s *liveSite) checkStagingCopy(w *wordpress) {
	s.t.Helper()
	live := s.hosts[0]
	isKept := live.storeTransient()
	w.database.load(w.databaseName, live.database.dump(live.databaseName))
	cp(s.t, filepath.Join(live.content, "object-cache.php"), w.content)
	staging := newLiveSite(w)
	s.expectPassword(s.password, staging.password)
	staging.expectPassword(staging.password, s.password)
	if !isKept(live) || isKept(w) {
		s.t.Errorf("the live site has its transient: %v, and so has the copy: %v", isKept(live), isKept(w))
	}

	live.database.load(live.databaseName, w.database.dump(w.databaseName))
	s.expectPassword(staging.password, s.password)
	staging.changePassword(w)
	s.expectPassword(s.password, staging.password)
}

func (s *liveSite) checkRestore() {
	s.t.Helper()
	w := s.hosts[0]
	dump, restored := w.database.dump(w.databaseName), s.password
	s.changePassword(w)
	w.database.load(w.databaseName, dump)
	s.expectPassword(restored, s.password)
}

// checkRenamedTables deploys other tables by renaming them, and rolls back to tables that their row
// already lists.
func (s *liveSite) checkRenamedTables() {
	s.t.Helper()
	w, previous := s.hosts[0], s.password
	w.database.awaitNextSecond()
	var deploy, rollBack string
	for _, table := range []string{"options", "users"} {
		deploy += fmt.Sprintf("RENAME TABLE wp_%s TO old_%[1]s; CREATE TABLE wp_%[1]s LIKE old_%[1]s; INSERT INTO wp_%[1]s SELECT * FROM old_%[1]s;", table)
		rollBack += fmt.Sprintf("DROP TABLE wp_%s; RENAME TABLE old_%[1]s TO wp_%[1]s;", table)
	}
	w.database.query(w.databaseName, "SET sql_mode = '';"+deploy)
	w.database.awaitCreationTimeExpiry()
	s.changePassword(w)
	w.database.awaitNextSecond()
	w.database.query(w.databaseName, rollBack)
	w.database.awaitCreationTimeExpiry()
	s.expectPassword(previous, s.password)
}

func (s *liveSite) killDaemon() (restart func()) {
	s.hosts[0].Kill()
	return s.hosts[0].Start
}

func (s *liveSite) expectFailedChange(statement string, startFault func() (end func())) {
	s.t.Helper()
	if status := s.interruptPasswordChange(statement, startFault); status != http.StatusInternalServerError {
		s.t.Errorf("a request that lost its cache after %q has status %d, want 500", statement, status)
	}
}

func (s *liveSite) checkOutage() {
	s.t.Helper()
	for _, statement := range []string{"", "START+TRANSACTION", "LOCK+TABLES+wp_posts+WRITE"} {
		s.expectFailedChange(statement, s.killDaemon)
	}
	defer s.hosts[0].setOverride("graceful", "")()
	s.changePasswordDuring(s.hosts[0], s.killDaemon)
}

func (s *liveSite) checkHostsWithoutCache() {
	s.t.Helper()
	w := s.hosts[0]
	for _, name := range []string{"plugins/coatcheck", "object-cache.php"} {
		s.changePasswordDuring(w, func() func() {
			path := filepath.Join(w.content, name)
			harness.Must(s.t, os.Rename(path, path+".moved"))
			w.newBrowser().expectBody("/?probe=info", "none")
			return func() { harness.Must(s.t, os.Rename(path+".moved", path)) }
		})
	}
	s.changePasswordDuring(w, func() func() { return w.setOverride("disabled", "") })
}

// checkReadOnlyOverload lets requests that only read time out, in both modes.
func (s *liveSite) checkReadOnlyOverload() {
	s.t.Helper()
	w := s.hosts[0]
	w.getPage("/") // the first visit ever writes to the database
	isKept := w.storeTransient()
	w.Pause(s.t)
	const path = "/?probe=set&name=key&value=x"
	statuses := w.getStatus(path)
	endGraceful := w.setOverride("graceful", "")
	statuses += " " + w.getStatus(path) + " " + w.getStatus("/")
	endGraceful()
	w.Resume()
	if statuses != "500 200 200" {
		s.t.Errorf("statuses during the overload = %s, want 500 200 200", statuses)
	}
	harness.Eventually(s.t, harness.Timeout, "the daemon responds", func() (bool, string) { return w.getStatus(path) == "200", w.pool.Tail() })
	for _, w := range s.hosts {
		if !isKept(w) {
			s.t.Error("requests that only read have flushed the cache")
		}
	}
}

// checkFullDisk keeps the daemons from writing to their files. Whether the request fails depends on
// which writes they still accept.
func (s *liveSite) checkFullDisk() {
	s.t.Helper()
	w := s.hosts[0]
	stores := []*harness.Daemon{w.Daemon}
	if w.config.cluster != nil {
		stores = w.config.cluster.Servers
	}
	limitFileSize := func(bytes uint64) {
		for _, d := range stores {
			harness.Must(s.t, unix.Prlimit(d.PID(), unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: bytes, Max: unix.RLIM_INFINITY}, nil))
		}
	}
	freeSpace := func() { limitFileSize(unix.RLIM_INFINITY) }
	loseMemory := func() {
		for _, d := range stores {
			d.Kill()
		}
		for _, d := range stores {
			d.Launch()
		}
	}
	for _, end := range []func(){freeSpace, loseMemory} {
		s.interruptPasswordChange("", func() func() {
			limitFileSize(0)
			return func() {
				if body, _ := w.newBrowser().get("/?probe=check-password&value=" + s.password); body == "accepted" {
					s.t.Error("the old password works while the disk is full")
				}
				end()
				s.awaitDaemons()
			}
		})
	}
}

func (s *liveSite) checkQuorumLoss(cluster *harness.Cluster) {
	s.t.Helper()
	s.expectFailedChange("", func() func() {
		cluster.BreakQuorum(s.hosts[0].Daemon)
		return func() {
			for _, server := range cluster.Servers[1:] {
				server.Start()
			}
			s.awaitDaemons()
		}
	})
}

// awaitDaemons waits until every host can write, which in a cluster takes a leader for each group.
func (s *liveSite) awaitDaemons() {
	s.t.Helper()
	for _, w := range s.hosts {
		harness.Eventually(s.t, harness.Timeout, "the daemon accepts writes", func() (bool, string) {
			_, err := w.Call("kv.flush", "bucket", "unused")
			return err == nil, fmt.Sprint(err)
		})
	}
}

// storeTransient returns a function that checks whether a host finds the transient.
func (w *wordpress) storeTransient() (isKept func(*wordpress) bool) {
	w.t.Helper()
	value := rand.Text()
	w.newBrowser().expectBody("/?probe=set-transient&name=kept&value="+value, "set")
	isKept = func(w *wordpress) bool { return w.getPage("/?probe=transient&name=kept") == value }
	if !isKept(w) {
		w.t.Fatalf("the cache is not persistent:\n%s", w.pool.Tail())
	}
	return isKept
}
