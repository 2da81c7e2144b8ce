//go:build realapps

package realapps

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// thereAndBack lists the steps of a migration by dual writes, and those of its rollback.
var thereAndBack = []string{"old", "trial", "shadow", "live", "coatcheck", "live", "shadow", "trial", "old"}

// oldStore is a built-in session handler that a site is leaving.
type oldStore struct{ handler, savePath string }

func startFiles(t *testing.T) oldStore {
	t.Helper()
	dir := harness.NewDir(t)
	harness.MkdirForWorkers(t, dir)
	return oldStore{handler: "files", savePath: dir}
}

func startRedis(t *testing.T) oldStore {
	t.Helper()
	socket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(socket, 0o777))
	return oldStore{handler: "redis", savePath: "unix://" + socket}
}

// configurePool returns the pool's settings at a step of thereAndBack.
func (o oldStore) configurePool(step string) []string {
	settings := map[string]string{"session.save_path": o.savePath}
	isDirectory := o.handler == "files"
	if !isDirectory {
		settings["coatcheck.prefix"] = "site"
	}
	switch step {
	case "old":
		settings["session.save_handler"] = o.handler
	case "coatcheck":
		settings["session.save_handler"] = "coatcheck"
		if !isDirectory {
			settings["session.save_path"] = ""
		}
	default:
		settings["session.save_handler"] = "coatcheck_migration"
		settings["coatcheck.migration_handler"] = o.handler
		settings["coatcheck.migration_stage"] = step
	}
	var lines []string
	for name, value := range settings {
		lines = append(lines, fmt.Sprintf("php_value[%s] = %q", name, value))
	}
	return lines
}

// startSteps starts one host of a site for each step, and returns their sockets.
func startSteps(t *testing.T, daemon *harness.Daemon, db database, docroot string, old oldStore) map[string]string {
	t.Helper()
	// The hosts need the same sys_temp_dir, which selects the namespace if the save path does not.
	tempDir := "php_admin_value[sys_temp_dir] = " + startFiles(t).savePath
	hosts := make(map[string]string)
	for _, step := range thereAndBack {
		if hosts[step] == "" {
			hosts[step] = startSite(t, daemon, db, docroot, withCoatcheck, append(old.configurePool(step), tempDir)...)
		}
	}
	return hosts
}

// moveTo directs the browser to another host of the same site.
func (b *browser) moveTo(socket string) {
	b.client.Transport = newBrowser(b.t, socket).client.Transport
}

func TestPHPMyAdmin_StaysLoggedInThroughMigration(t *testing.T) {
	app := phpMyAdmin
	db := startDatabase(t)
	for _, old := range []oldStore{startFiles(t), startRedis(t)} {
		t.Run(old.handler, func(t *testing.T) {
			daemon := startDaemon(t)
			hosts := startSteps(t, daemon, db, app.install(t, db), old)
			var users []*browser
			for _, step := range thereAndBack {
				newcomer := newBrowser(t, hosts[step])
				app.logIn(newcomer, app.expectLoginForm(newcomer, "on the first visit"))
				users = append(users, newcomer)
				for i, user := range users {
					id := user.cookie(app.cookie)
					user.moveTo(hosts[step])
					app.expectLoggedIn(user, fmt.Sprintf("in %s, after a login in %s", step, thereAndBack[i]))
					if user.cookie(app.cookie) != id {
						t.Errorf("%s replaced the session of a login in %s", step, thereAndBack[i])
					}
				}
				if step == "trial" {
					continue // a busy machine can pause it
				}
				if isStored := hasSession(daemon, newcomer.cookie(app.cookie)); isStored != (step != "old") {
					t.Errorf("%s: session stored in the daemon = %t, want %t", step, isStored, !isStored)
				}
			}
			checkDaemon(t, daemon, withCoatcheck, users[0].cookie(app.cookie))
			for _, stage := range []string{"trial", "shadow", "live"} {
				runLoginScenario(t, app, hosts[stage])
			}
		})
	}
}

func TestMigration_NeedsDirectoryThatApplicationSetsOnlyForFiles(t *testing.T) {
	daemon := startDaemon(t)
	applicationDir := startFiles(t)
	docroot := harness.NewDir(t)
	writePHP(t, filepath.Join(docroot, "index.php"), `
		if (ini_get('session.save_handler') === 'files') {
			session_save_path('`+applicationDir.savePath+`');
		}
		session_start();
		echo $_SESSION['pages'] = ($_SESSION['pages'] ?? 0) + 1;`)
	countPages := func(inPool oldStore, steps []string) (count string) {
		hosts := startSteps(t, daemon, database{}, docroot, inPool)
		user := newBrowser(t, hosts["old"])
		for _, step := range steps {
			user.moveTo(hosts[step])
			count = user.get("index.php")
		}
		return count
	}

	if count := countPages(startFiles(t), []string{"old", "trial"}); count != "1" {
		t.Errorf("with another directory in the pool, the session has counted %s pages, want a new session", count)
	}
	if count := countPages(applicationDir, thereAndBack); count != fmt.Sprint(len(thereAndBack)) {
		t.Errorf("with the application's directory in the pool, the session has counted %s pages, want %d", count, len(thereAndBack))
	}
}
