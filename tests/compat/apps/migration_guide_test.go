package apps

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const importGuide = "migration.md"

// oldStore is where a site keeps its sessions before the migration.
type oldStore struct {
	env           map[string]string // configures the application and the store's client
	importCommand string
}

// startOldStore starts Redis, or the database with the given command-line client.
func startOldStore(t *testing.T, app, client string) oldStore {
	if client == "redis" {
		socket := harness.StartRedis(t, "--unixsocketperm", "777")
		query := map[string]string{"laravel": "?prefix=shop_database_shop:"}[app]
		prefix := map[string]string{"laravel": "NAMESPACE", "symfony": "shop"}[app]
		return oldStore{
			env:           map[string]string{"SHOP_SESSIONS": "redis", "REDIS_SOCKET": socket},
			importCommand: fmt.Sprintf("coatcheck import --format %s --prefix %s 'unix://%s%s'", app, prefix, socket, query),
		}
	}
	check.RequireProgram(t, client)
	dir := harness.NewDir(t)
	harness.MkdirForWorkers(t, dir)
	file := filepath.Join(dir, "shop.sqlite")
	env := map[string]string{"SHOP_SESSIONS": "database", "HOME": dir}
	switch client {
	case "sqlite3":
		writeFile(t, file, "")
		harness.Must(t, os.Chmod(file, 0o666))
		env["DATABASE_CONNECTION"] = "driver=sqlite&database=" + file
		env["DATABASE_DSN"] = "sqlite:" + file
	case "mariadb":
		socket := harness.StartMariaDB(t)
		writeFile(t, filepath.Join(dir, ".my.cnf"), "[client]\nuser=root\nsocket="+socket+"\n")
		runShell(t, dir, "HOME=$PWD mariadb -e 'create database shop'")
		env["DATABASE_CONNECTION"] = "driver=mysql&database=shop&username=root&unix_socket=" + socket
		env["DATABASE_DSN"] = "mysql:dbname=shop;user=root;unix_socket=" + socket
	case "psql":
		host := harness.StartPostgreSQL(t)
		runShell(t, dir, "psql -U postgres -c 'create database shop' -h "+host)
		env["PGHOST"] = host
		env["PGUSER"] = "postgres"
		env["DATABASE_CONNECTION"] = "driver=pgsql&database=shop&username=postgres&host=" + host
		env["DATABASE_DSN"] = "pgsql:dbname=shop;user=postgres;host=" + host
	}
	paths := strings.NewReplacer("/srv/shop/database/database.sqlite", file, "/srv/shop/var/data.db", file)
	return oldStore{env: env, importCommand: paths.Replace(readImportCommand(t, app, client))}
}

// startSite starts a web host that still uses the old store.
func (o oldStore) startSite(t *testing.T, cfg siteConfig) *site {
	cfg.env = o.env
	cfg.conf = []string{harness.GracefulReload}
	s := startSite(t, cfg)
	// The guide's placeholder must be Laravel's session_prefix.
	writeFile(t, filepath.Join(s.app, ".env"), "SESSION_DRIVER="+o.env["SHOP_SESSIONS"]+"\nCOATCHECK_SESSION_PREFIX=NAMESPACE\n")
	return s
}

// readImportCommand returns the guide's command for a framework and a database client.
func readImportCommand(t *testing.T, app, client string) string {
	blocks := harness.ReadCodeBlocks(t, importGuide, "## Import from a database", "sh", 2)
	for command := range strings.SplitSeq(strings.Join(blocks, "\n"), "\n\n") {
		if strings.Contains(command, "--format "+app) && strings.Contains(command, client) {
			return command
		}
	}
	t.Fatalf("the guide has no command for %s and %s", app, client)
	return ""
}

// runAsWorker runs shell commands in the application's directory, as the user that runs PHP.
func (s *site) runAsWorker(commands string) {
	s.t.Helper()
	cmd := harness.AsWorker(s.t, exec.Command("sh", "-ec", commands))
	cmd.Dir = s.app
	cmd.Env = s.environment()
	if output, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", commands, err, output)
	}
}

func (s *site) createSessionsTable() {
	console := map[string]string{"laravel": "artisan", "symfony": "console"}[s.config.app]
	s.runAsWorker("php " + console + " shop:create-sessions-table")
}

// startImport runs the import until it waits for the switch.
func (s *site) startImport(from oldStore) *harness.Process {
	program := fmt.Sprintf("exec %s import --user %s", harness.Binary, harness.WorkerName(s.t))
	cmd := exec.Command("sh", "-c", strings.Replace(from.importCommand, "coatcheck import", program, 1))
	cmd.Env = s.environment()
	importer := harness.StartProcess(s.t, s.Path("import.log"), cmd)
	importer.AwaitOutput(s.t, "Waiting for the first request")
	return importer
}

// prepareSwitch follows the guide up to the reload, and returns the lines for the pool.
func (s *site) prepareSwitch(importer *harness.Process) string {
	if s.config.app == "laravel" {
		lines := harness.ReadCodeBlocks(s.t, importGuide, "## Import for Laravel", "ini", 1)[0]
		if !strings.Contains(importer.Log(), lines) {
			s.t.Fatalf("the import did not print the guide's settings:\n%s", importer.Log())
		}
		return lines
	}
	paths := strings.NewReplacer("/srv/shop", s.app, "bin/console", "php console")
	s.runAsWorker("SHOP_SESSIONS=coatcheck " + paths.Replace(harness.ReadCodeBlocks(s.t, importGuide, "## Import for Symfony", "sh", 1)[0]))
	return paths.Replace(harness.ReadCodeBlocks(s.t, importGuide, "## Import for Symfony", "ini", 1)[0])
}

func requireImportSuccess(t *testing.T, importer *harness.Process) {
	t.Helper()
	if code, _ := importer.Wait(); code != 0 {
		t.Fatalf("the import exited with status %d:\n%s", code, importer.Log())
	}
}

// via returns the same browser, with its requests sent to another host of the site.
func (b *browser) via(host *site) *browser { return &browser{s: host, client: b.client} }

// copyCookies returns a browser that keeps the current session ID after b has logged out.
func (b *browser) copyCookies() *browser {
	address, err := url.Parse(b.s.pool.Web.URL)
	harness.Must(b.s.t, err)
	other := b.s.newBrowser()
	other.client.Jar.SetCookies(address, b.client.Jar.Cookies(address))
	return other
}

func TestMigrationGuide_ImportsFromDatabase(t *testing.T) {
	harness.SkipAgentRun(t, "TestMigrationGuide_TwoHostsLoseNothing imports through agents")
	t.Parallel()
	for _, app := range []string{"laravel", "symfony"} {
		for _, client := range []string{"sqlite3", "mariadb", "psql"} {
			t.Run(app+"/"+client, func(t *testing.T) {
				if client != "sqlite3" {
					check.Slow(t)
				}
				t.Parallel()
				from := startOldStore(t, app, client)
				s := from.startSite(t, siteConfig{app: app, workers: 1})
				s.createSessionsTable()
				user, leaver := s.newBrowser(), s.newBrowser()
				user.expectBody("/count", "1")
				leaver.expectBody("/count", "1")
				thief := leaver.copyCookies()

				importer := s.startImport(from)
				settings := s.prepareSwitch(importer)
				user.expectBody("/count", "2")
				leaver.expectBody("/logout", "logged out")
				s.pool.Reload(t, settings)
				s.pool.AwaitOutput(t, "using inherited socket")
				user.expectBody("/count", "3")
				thief.expectBody("/count", "1")
				requireImportSuccess(t, importer)
			})
		}
	}
}

// countAcrossHosts sends a visitor's requests to each host in turn, and fails the test on a lost write.
func countAcrossHosts(ctx context.Context, hosts ...*site) {
	b := hosts[0].newBrowser()
	for n := 1; ctx.Err() == nil; n++ {
		body, err := b.via(hosts[n%len(hosts)]).get("/count?hold=100")
		if err != nil || body != fmt.Sprint(n) {
			b.s.t.Errorf("request %d of a visitor returned %q: %v", n, body, err)
			return
		}
	}
}

func TestMigrationGuide_TwoHostsLoseNothing(t *testing.T) {
	check.Slow(t)
	harness.SkipAgentRun(t, harness.OwnCluster)
	t.Parallel()
	for _, tc := range []struct {
		app, client, locking string
		extension            bool
	}{
		{app: "laravel", client: "redis", locking: "default"},
		{app: "laravel", client: "mariadb", locking: "default", extension: true},
		{app: "symfony", client: "redis", locking: "on", extension: true},
		{app: "symfony", client: "mariadb", locking: "off"},
	} {
		t.Run(tc.app+"/"+tc.client, func(t *testing.T) {
			from := startOldStore(t, tc.app, tc.client)
			from.env["SHOP_LOCKING"] = tc.locking
			cfg := siteConfig{app: tc.app, extension: tc.extension, workers: 6, cluster: harness.StartCluster(t, "")}
			fast, slow := from.startSite(t, cfg), from.startSite(t, cfg)
			if tc.client != "redis" {
				fast.createSessionsTable()
			}
			leaver := slow.newBrowser()
			leaver.expectBody("/count", "1")
			thief := leaver.copyCookies()
			ctx, stopTraffic := context.WithCancel(t.Context())
			var traffic sync.WaitGroup
			defer traffic.Wait()
			defer stopTraffic()
			traffic.Go(func() { countAcrossHosts(ctx, fast, slow) })
			traffic.Go(func() { countAcrossHosts(ctx, slow, fast) })
			traffic.Go(func() { countAcrossHosts(ctx, fast) })
			traffic.Go(func() { countAcrossHosts(ctx, slow) })

			fastImport, slowImport := fast.startImport(from), slow.startImport(from)
			user := slow.newBrowser()
			finishLogin := user.beginLogin("")
			fastSettings, slowSettings := fast.prepareSwitch(fastImport), slow.prepareSwitch(slowImport)
			fast.pool.Reload(t, fastSettings)
			fastImport.AwaitOutput(t, "PHP has switched")
			leaver.expectBody("/logout", "logged out")
			slow.pool.Reload(t, slowSettings)
			// The requests on the fast host must wait for longer than PHP's timeout of 5 s.
			time.Sleep(6 * time.Second)
			harness.Must(t, finishLogin())

			user.via(fast).expectBody("/count", "2")
			thief.via(fast).expectBody("/count", "1")
			user.expectBody("/count", "3")
			requireImportSuccess(t, fastImport)
			requireImportSuccess(t, slowImport)
		})
	}
}
