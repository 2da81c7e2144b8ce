package apps

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Sessions that a framework's own driver wrote must survive an import and the export back.
func TestMigration_KeepsUsersLoggedIn(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ app, driver, query, encrypt string }{
		{app: "laravel", driver: "file"},
		{app: "laravel", driver: "redis", query: "?prefix=shop_database_shop:"},
		{app: "laravel", driver: "redis", query: "?prefix=shop_database_shop:", encrypt: "1"},
		{app: "symfony", driver: "file"},
		{app: "symfony", driver: "redis"},
	} {
		t.Run(tc.app+"/"+tc.driver, func(t *testing.T) {
			t.Parallel()
			env := map[string]string{"SESSION_DRIVER": tc.driver, "SHOP_SESSIONS": tc.driver}
			if tc.encrypt != "" {
				env["SESSION_ENCRYPT"] = tc.encrypt
			}
			args := []string{"--format", tc.app, "--prefix", "shop", "--user", harness.WorkerName(t)}
			if tc.driver == "redis" {
				socket := harness.StartRedis(t)
				harness.Must(t, os.Chmod(socket, 0o777))
				env["REDIS_SOCKET"] = socket
				args = append(args, "unix://"+socket+tc.query)
			}
			s := startSite(t, siteConfig{app: tc.app, workers: 1, env: env})
			if tc.driver == "file" {
				dir := filepath.Join(s.app, "var/sessions")
				harness.MkdirForWorkers(t, dir)
				args = append(args, dir)
			}
			user, leaver := s.newBrowser(), s.newBrowser()
			user.expectBody("/count", "1")
			user.expectBody("/login", "regenerated")
			leaver.expectBody("/count", "1")

			output := s.runCLI("2 copied", append([]string{"import", "--once"}, args...))
			imported := maps.Clone(env)
			imported["SHOP_SESSIONS"] = "coatcheck"
			imported["COATCHECK_SESSION_PREFIX"] = "shop"
			if prefix := printedPrefix.FindStringSubmatch(output)[1]; tc.app == "laravel" {
				imported["COATCHECK_SWITCH"] = prefix
			} else {
				imported["COATCHECK_SESSION_PREFIX"] = prefix
			}
			s.deploy(imported)
			user.expectBody("/count", "2")
			leaver.expectBody("/logout", "logged out")
			s.runCLI("1 skipped: newer in the destination\n  1 skipped: logged out", append([]string{"import", "--once"}, args...))
			user.expectBody("/count", "3")

			s.runCLI("1 removed", append([]string{"export"}, args...))
			s.deploy(env)
			user.expectBody("/count", "4")
		})
	}
}

var printedPrefix = regexp.MustCompile(`(?:COATCHECK_SWITCH\] = |  prefix: )"(.*)"`)

// deploy replaces the pool with one that has another environment.
func (s *site) deploy(env map[string]string) {
	s.pool.Stop()
	harness.Must(s.t, os.RemoveAll(filepath.Join(s.app, "var/cache"))) // Symfony's container
	s.config.env = env
	s.startPool(harness.NewDir(s.t))
}

// runCLI runs a coatcheck command, which must succeed and print want.
func (s *site) runCLI(want string, args []string) string {
	s.t.Helper()
	cmd := exec.Command(harness.Binary, args...)
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+s.Socket())
	output, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(output), want) {
		s.t.Fatalf("coatcheck %s: %v; want output containing %q:\n%s", args[0], err, want, output)
	}
	return string(output)
}
