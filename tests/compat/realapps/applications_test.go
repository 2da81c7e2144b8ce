//go:build realapps

package realapps

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// privateName names a database and a mail domain that only logged-in users can see.
const privateName = "confidential"

type application struct {
	name          string
	cookie        string   // session cookie name
	privatePage   string   // shows privateName after a login
	passwordField string   // identifies the login form
	resources     []string // other URLs that PHP serves during a visit

	install func(*testing.T, database) (docroot string)
	logIn   func(b *browser, loginPage string)
	logOut  func(b *browser, privatePage string)
}

func (a *application) expectLoggedIn(b *browser, when string) (page string) {
	b.t.Helper()
	page = b.get(a.privatePage)
	if !strings.Contains(page, privateName) {
		b.t.Errorf("not logged in %s: %.300s", when, page)
	}
	return page
}

func (a *application) expectLoginForm(b *browser, when string) (page string) {
	b.t.Helper()
	page = b.get(a.privatePage, http.StatusForbidden) // Adminer's status for its login form
	if strings.Contains(page, privateName) || !strings.Contains(page, `name="`+a.passwordField+`"`) {
		b.t.Errorf("no login form %s: %.300s", when, page)
	}
	return page
}

var phpMyAdmin = &application{
	name:          "phpMyAdmin",
	cookie:        "phpMyAdmin",
	privatePage:   "index.php?route=/server/databases",
	passwordField: "pma_password",
	resources:     []string{"js/messages.php?l=en", "index.php?route=/navigation&ajax_request=1"},
	install:       func(*testing.T, database) string { return "/usr/share/phpmyadmin" },
	logIn: func(b *browser, page string) {
		b.post("index.php?route=/server/databases", url.Values{
			"pma_username": {"tester"}, "pma_password": {password}, "server": {"1"},
			"token": {b.field(page, "token")}, "set_session": {b.field(page, "set_session")},
		})
	},
	logOut: func(b *browser, page string) {
		b.post("index.php?route=/logout", url.Values{"token": {b.field(page, "token")}})
	},
}

var adminer = &application{
	name:          "Adminer",
	cookie:        "adminer_sid",
	privatePage:   "?username=tester",
	passwordField: "auth[password]",
	resources:     []string{"?file=default.css", "?file=functions.js", "?username=tester&script=connect"},
	install: func(t *testing.T, _ database) string {
		t.Helper()
		dir := harness.NewDir(t)
		harness.Must(t, os.Symlink("/etc/adminer/conf.php", filepath.Join(dir, "index.php")))
		return dir
	},
	logIn: func(b *browser, _ string) {
		b.post("", url.Values{
			"auth[driver]": {"server"}, "auth[server]": {""}, "auth[db]": {""},
			"auth[username]": {"tester"}, "auth[password]": {password},
		})
	},
	logOut: func(b *browser, page string) {
		b.post("?username=tester", url.Values{"logout": {"Logout"}, "token": {b.field(page, "token")}})
	},
}

var postfixAdmin = &application{
	name:          "PostfixAdmin",
	cookie:        "postfixadmin_session",
	privatePage:   "list.php?table=domain",
	passwordField: "fPassword",
	resources:     []string{"main.php", "list.php?table=admin", "list-virtual.php"},
	install:       installPostfixAdmin,
	logIn:         func(b *browser, page string) { b.post("login.php", fillPostfixAdminLogin(b, page)) },
	logOut:        func(b *browser, _ string) { b.get("login.php") },
}

func fillPostfixAdminLogin(b *browser, page string) url.Values {
	b.t.Helper()
	return url.Values{
		"fUsername": {"admin@example.org"}, "fPassword": {password}, "lang": {"en"}, "token": {b.field(page, "token")},
	}
}

func postfixAdminSchema(dir string) string { return "mail" + filepath.Base(dir) }

// installPostfixAdmin copies the package, so that each installation has its own configuration and
// database.
func installPostfixAdmin(t *testing.T, db database) string {
	t.Helper()
	dir := harness.NewDir(t)
	schema := postfixAdminSchema(dir)
	db.execute(t, "CREATE DATABASE "+schema)
	run(t, "cp", "-R", "/usr/share/postfixadmin/.", dir)
	for _, link := range []string{"config.inc.php", "config.local.php", "templates_c"} {
		harness.Must(t, os.Remove(filepath.Join(dir, link)))
	}
	run(t, "cp", "/etc/postfixadmin/config.inc.php", dir)
	harness.MkdirForWorkers(t, filepath.Join(dir, "templates_c"))
	for name, code := range map[string]string{
		"dbconfig.inc.php": fmt.Sprintf(
			"$dbtype = 'mysqli'; $dbserver = 'localhost'; $dbuser = 'tester'; $dbpass = '%s'; $dbname = '%s';", password, schema),
		"config.local.php": fmt.Sprintf(
			"$CONF['configured'] = true; $CONF['database_socket'] = '%s'; $CONF['emailcheck_resolve_domain'] = 'NO';", db.socket),
	} {
		writePHP(t, filepath.Join(dir, name), code)
	}
	run(t, "php", "-d", "session.save_path="+dir, filepath.Join(dir, "public/upgrade.php"))
	cli := filepath.Join(dir, "scripts/postfixadmin-cli.php")
	run(t, "php", cli, "admin", "add", "admin@example.org",
		"--password", password, "--password2", password, "--superadmin", "1", "--active", "1")
	run(t, "php", cli, "domain", "add", privateName+".example.org", "--active", "1")
	return filepath.Join(dir, "public")
}
