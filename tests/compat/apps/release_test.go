//go:build release

package apps

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// TestFrameworkGuides follows the guides with the artifacts in dist/. Commands and configuration
// come from the guides' code blocks, and the applications under release/ know nothing of coatcheck.
//
// Packagist is disabled. Each application's composer.json provides its framework, and loads it from
// Debian's packages. The subtests run one at a time, because the guides name fixed socket paths.
func TestFrameworkGuides(t *testing.T) {
	mountPrivateRun(t)
	version := harness.CurrentVersion(t)
	dir := harness.NewDir(t)
	runShell(t, dir, fmt.Sprintf("tar -xzf %s/dist/coatcheck_%s_linux_%s.tar.gz", harness.Root, version, runtime.GOARCH))
	harness.Binary = filepath.Join(dir, "usr/bin/coatcheck")
	extension := "extension=" + buildExtension(t, version)

	for mode, ini := range map[string][]string{"stream": nil, "extension": {extension}} {
		t.Run(mode+"/php", func(t *testing.T) { followPHPGuide(t, ini) })
		t.Run(mode+"/laravel", func(t *testing.T) { followLaravelGuide(t, ini) })
		t.Run(mode+"/symfony", func(t *testing.T) { followSymfonyGuide(t, ini) })
	}
	t.Run("wordpress", func(t *testing.T) { followWordPressGuide(t, extension) })
}

// buildExtension builds the source archive and returns the path of the module.
func buildExtension(t *testing.T, version string) string {
	dir, name := harness.NewDir(t), "php_coatcheck-"+version+"-src"
	runShell(t, dir, "tar -xzf "+filepath.Join(harness.Root, "dist", name+".tgz"))
	dir = filepath.Join(dir, name)
	runShell(t, dir, harness.ReadCodeBlocks(t, "install.md", "## The extension from source", "sh", 1)[0])
	got := runShell(t, dir, `php -n -d extension=$PWD/modules/coatcheck.so -r 'echo phpversion("coatcheck");'`)
	if got != version {
		t.Fatalf("the extension has version %q, want %q", got, version)
	}
	return filepath.Join(dir, "modules/coatcheck.so")
}

// readRepositoryCommands returns the commands that make the archives known to Composer.
func readRepositoryCommands(t *testing.T) string {
	return harness.ReadCodeBlocks(t, "php.md", "## Installation", "sh", 2)[0]
}

func followPHPGuide(t *testing.T, ini []string) {
	const guide = "php.md"
	s := startReleaseSite(t, "php", ini)
	runShell(t, s.app, strings.Join(harness.ReadCodeBlocks(t, guide, "## Installation", "sh", 2), ""))

	examples := "<?php\n"
	for _, section := range []struct {
		heading string
		blocks  int
	}{
		{heading: "Installation", blocks: 1},
		{heading: "Key-value operations", blocks: 2},
		{heading: "Locks", blocks: 1},
		{heading: "PSR-16 and PSR-6", blocks: 1},
		{heading: "Sessions without the extension", blocks: 1},
	} {
		examples += strings.Join(harness.ReadCodeBlocks(t, guide, "## "+section.heading, "php", section.blocks), "")
	}
	writeFile(t, filepath.Join(s.app, "examples.php"), examples)

	b := s.newBrowser()
	b.expectBody("/", "report: page, 1 hits, alice, 1 visits, 1 requests")
	b.expectBody("/", "report: page, 2 hits, alice, 2 visits, 2 requests")
	s.AwaitMetric("coatcheck_sessions", 1)
}

func followLaravelGuide(t *testing.T, ini []string) {
	const guide = "laravel.md"
	s := startReleaseSite(t, "laravel", ini)
	other := startOtherDaemon(t)
	commands := harness.ReadCodeBlocks(t, guide, "## Installation", "sh", 2)
	runShell(t, s.app, readRepositoryCommands(t)+commands[0])
	env := filepath.Join(s.app, ".env")
	writeFile(t, env, readFile(t, env)+harness.ReadCodeBlocks(t, guide, "## Installation", "ini", 1)[0])
	status := runShell(t, s.app, commands[1])
	if !regexp.MustCompile(`(?s)cache +\| coatcheck.*session +\| coatcheck`).MatchString(status) {
		t.Errorf("coatcheck:status does not show both drivers:\n%s", status)
	}

	runShell(t, s.app, harness.ReadCodeBlocks(t, guide, "## Configuration", "sh", 1)[0])
	if !exists(filepath.Join(s.app, "config/coatcheck.php")) {
		t.Error("config/coatcheck.php was not published")
	}
	insertBefore(t, filepath.Join(s.app, "config/cache.php"), "];", harness.ReadCodeBlocks(t, guide, "## Configuration", "php", 1)[0])

	s.checkCounters(other)
}

func followSymfonyGuide(t *testing.T, ini []string) {
	const guide = "symfony.md"
	s := startReleaseSite(t, "symfony", ini)
	other := startOtherDaemon(t)
	runShell(t, s.app, readRepositoryCommands(t)+harness.ReadCodeBlocks(t, guide, "## Installation", "sh", 1)[0])
	insertBefore(t, filepath.Join(s.app, "config/bundles.php"), "];", harness.ReadCodeBlocks(t, guide, "## Installation", "php", 1)[0])

	major := runShell(t, s.app, `php -r 'require "vendor/autoload.php"; echo App\Kernel::MAJOR_VERSION;'`)
	for i, block := range harness.ReadCodeBlocks(t, guide, "## Configuration", "yaml", 7) {
		if major == "5" && strings.Contains(block, "semaphore:") {
			continue // as the guide says, Symfony 5.4 has no such option
		}
		writeFile(t, filepath.Join(s.app, fmt.Sprintf("config/packages/guide-%d.yaml", i)), block)
	}
	if status := runShell(t, s.app, "php bin/console coatcheck:status"); !strings.Contains(status, defaultSocket) {
		t.Errorf("coatcheck:status does not show the socket:\n%s", status)
	}

	s.checkCounters(other)
}

// checkCounters requests a page that increments a counter in the session, in the default cache and
// in a cache on the other daemon, and that takes a lock without releasing it.
func (s *site) checkCounters(other *harness.Daemon) {
	runShell(s.t, s.app, "chown -R "+harness.WorkerName(s.t)+" var")
	b := s.newBrowser()
	b.expectBody("/", "1 1 1 acquired")
	b.expectBody("/", "2 2 2 busy")
	s.AwaitMetric("coatcheck_sessions", 1)
	s.AwaitMetric("coatcheck_locks", 1)

	// Emptying a daemon shows which of the counters it stores.
	other.Restart()
	b.expectBody("/", "3 3 1 busy")
	s.Kill()
	harness.Must(s.t, os.RemoveAll(s.Path("data")))
	s.Start()
	b.expectBody("/", "1 1 2 acquired")
}

func followWordPressGuide(t *testing.T, extension string) {
	const guide = "wordpress.md"
	commands := harness.ReadCodeBlocks(t, guide, "## Install", "sh", 4)
	unzip, require, link := commands[0], readRepositoryCommands(t)+commands[2], commands[3]
	const initialize = `echo '{"repositories": {"packagist.org": false}}' >composer.json` + "\n"
	// composer/installers is not available without Packagist. This is its effect.
	const move = "mv vendor/coatcheck/wordpress wp-content/plugins/coatcheck"

	fixture := newWordPressFixture(t)
	harness.Must(t, os.RemoveAll(filepath.Join(fixture.files, "wp-content/plugins/coatcheck")))
	fixture.startSite(t, templateDatabase, false).install()
	for name, c := range map[string]struct {
		commands, config string
		ini              []string
	}{
		"unzip":      {commands: unzip},
		"extension":  {commands: unzip, ini: []string{extension}},
		"composer":   {commands: initialize + require + link},
		"installers": {commands: initialize + require + move, config: harness.ReadCodeBlocks(t, guide, "### With Composer", "php", 1)[0]},
	} {
		t.Run(name, func(t *testing.T) {
			w := fixture.startSiteWith(t, name, siteConfig{ini: c.ini})
			linkSocket(t, w.Daemon, defaultSocket)
			root := filepath.Dir(w.content)
			runShell(t, root, strings.ReplaceAll(c.commands, "/var/www/site", root))
			runShell(t, root, "sed -i /COATCHECK_DSN/d wp-config.php") // the guide relies on the default
			insertBefore(t, filepath.Join(root, "wp-config.php"), "require_once ABSPATH", c.config)

			admin := w.newBrowser()
			w.logIn(admin)
			w.enableCache(admin)
			admin.expectBody("/?probe=set&name=key&value=stored", "set")
			admin.expectBody("/?probe=get&name=key", "'stored'")
			w.disableCache(admin)
		})
	}
}

const defaultSocket = "/run/coatcheck/coatcheck.sock"

// mountPrivateRun hides the host's /run, where a real daemon may be listening.
func mountPrivateRun(t *testing.T) {
	own, err := os.Readlink("/proc/self/ns/mnt")
	harness.Must(t, err)
	parent, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", os.Getppid()))
	harness.Must(t, err)
	if own == parent {
		t.Fatal("the test needs its own mount namespace: run make test SUITE=release")
	}
	runShell(t, "/", "mount -t tmpfs -o mode=0755 tmpfs /run")
}

// linkSocket makes the daemon reachable at a path that a guide names.
func linkSocket(t *testing.T, d *harness.Daemon, path string) {
	harness.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	harness.Must(t, os.Symlink(d.Socket(), path))
	t.Cleanup(func() { harness.Must(t, os.Remove(path)) })
}

func startReleaseSite(t *testing.T, app string, ini []string) *site {
	s := startSite(t, siteConfig{app: "release/" + app, ini: ini, workers: 1})
	linkSocket(t, s.Daemon, defaultSocket)
	return s
}

// startOtherDaemon starts the second daemon of the guides' examples. It has no data directory.
func startOtherDaemon(t *testing.T) *harness.Daemon {
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	linkSocket(t, d, "/run/other/coatcheck.sock")
	return d
}
