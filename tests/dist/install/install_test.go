// Package install tests the decisions of tools/dev/install.sh, and how the other scripts report what they
// lack, on simulated systems. tests/dist/fresh uses real ones.
package install

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	debian12 = "ID=debian\nVERSION_CODENAME=bookworm\n"
	debian13 = "ID=debian\nVERSION_CODENAME=trixie\n"
	ubuntu   = "ID=ubuntu\nID_LIKE=debian\nVERSION_CODENAME=noble\n"
	mint     = "ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n"
)

// system is a directory with a checkout's scripts and the only commands that they can find.
type system struct {
	t   *testing.T
	dir string
}

// newSystem returns a system with a current Go and an unprivileged user. osRelease may be empty.
func newSystem(t *testing.T, osRelease string) *system {
	t.Helper()
	s := &system{t: t, dir: t.TempDir()}
	s.copyToCheckout("go.mod", "tools/dev/install.sh", "tools/dev/find-php-fpm.sh", "tools/dev/dependencies.txt")
	if osRelease != "" {
		s.writeFile("etc/os-release", osRelease)
	}
	s.writeFile("usr/sbin/.keep", "")
	s.addCommand("id", "echo 1000")
	s.addCommand("go", "echo go1.99.0")
	s.linkCommands("awk cat chmod cp cut dirname env find grep head ln mkdir mv paste rm sed sh sort tail tee tr true")
	return s
}

func (s *system) copyToCheckout(names ...string) {
	s.t.Helper()
	for _, name := range names {
		content, err := os.ReadFile(filepath.Join("../../..", name))
		check.Must(s.t, err)
		s.writeFile("checkout/"+name, string(content))
	}
}

// linkCommands adds the host's commands with the space-separated names.
func (s *system) linkCommands(names string) {
	s.t.Helper()
	for name := range strings.FieldsSeq(names) {
		check.Must(s.t, os.Symlink(check.RequireProgram(s.t, name), s.path("usr/bin/"+name)))
	}
}

func (s *system) path(name string) string { return filepath.Join(s.dir, name) }

func (s *system) writeFile(name, content string) {
	s.t.Helper()
	check.Must(s.t, os.MkdirAll(filepath.Dir(s.path(name)), 0o755))
	check.Must(s.t, os.WriteFile(s.path(name), []byte(content), 0o755))
}

func (s *system) addCommand(name, script string) {
	s.t.Helper()
	s.writeFile("usr/bin/"+name, "#!/bin/sh\n"+script+"\n")
}

// addApt adds an apt that offers every package except the unavailable ones. It refuses to install
// unless it runs as root and services cannot start.
func (s *system) addApt(unavailable ...string) {
	s.writeFile("installed", "")
	s.addCommand("dpkg-query", `sed 's/^/installed /' "$HOME/installed"`)
	s.addCommand("apt-cache", `case " `+strings.Join(unavailable, " ")+` " in *" $2 "*) ;; *) echo '  Candidate: 1.0' ;; esac`)
	s.addCommand("apt-get", `
		[ "$(id -u)" = 0 ] || [ -n "$SUDO_USER" ] || exit 100
		[ "$1" != update ] || exit 0
		"$HOME/usr/sbin/policy-rc.d"; [ $? = 101 ] || exit 100
		printf '%s\n' "$@" | sed '1,/^--no-install-recommends$/d' >>"$HOME/installed"`)
}

func (s *system) addSudo() { s.addCommand("sudo", `SUDO_USER=user exec "$@"`) }

func (s *system) listInstalled() []string {
	content, err := os.ReadFile(s.path("installed"))
	check.Must(s.t, err)
	return strings.Fields(string(content))
}

// run runs a script of the checkout with the space-separated arguments, and returns its output.
func (s *system) run(script, args string, env ...string) (string, error) {
	cmd := exec.Command(s.path("checkout/"+script), strings.Fields(args)...)
	cmd.Env = append([]string{"PATH=" + s.path("usr/bin"), "HOME=" + s.dir, "COATCHECK_TEST_ROOT=" + s.dir}, env...)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (s *system) mustInstall(groups string, env ...string) string {
	s.t.Helper()
	output, err := s.run("tools/dev/install.sh", groups, env...)
	if err != nil {
		s.t.Fatalf("install.sh %s: %v\n%s", groups, err, output)
	}
	return output
}

func (s *system) assertFails(groups, message string, env ...string) {
	s.t.Helper()
	s.assertScriptFails("tools/dev/install.sh", groups, message, env...)
}

func (s *system) assertScriptFails(script, args, message string, env ...string) {
	s.t.Helper()
	if output, err := s.run(script, args, env...); err == nil || !strings.Contains(output, message) {
		s.t.Errorf("%s %s: error %v, want a failure with %q:\n%s", script, args, err, message, output)
	}
}

func (s *system) assertInstalled(packages ...string) {
	s.t.Helper()
	installed := s.listInstalled()
	for _, name := range packages {
		if !slices.Contains(installed, name) {
			s.t.Errorf("%s was not installed: %v", name, installed)
		}
	}
}

func TestApt_InstallsOnceOnEveryRelative(t *testing.T) {
	for name, osRelease := range map[string]string{"Debian 12": debian12, "Debian 13": debian13, "Ubuntu": ubuntu, "Mint": mint} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t, osRelease)
			s.addApt()
			s.addSudo()
			s.mustInstall("build run")
			s.assertInstalled("php-cli", "php-dev", "php-fpm", "nginx")
			if _, err := os.Stat(s.path("usr/sbin/policy-rc.d")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the policy that forbids starting services was left behind: %v", err)
			}
			s.addCommand("sudo", "echo 'asked for a password'")
			if output := s.mustInstall("build run"); output != "" {
				t.Errorf("second run: %s", output)
			}
		})
	}
}

func TestApt_DisablesOnlyNewServers(t *testing.T) {
	for name, aptStatus := range map[string]string{"success": "0", "failure": "100"} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t, debian12)
			s.addApt()
			s.addSudo()
			s.addCommand("systemctl", `echo "$*" >>"$HOME/systemctl.log"`)
			s.addCommand("apt-get", `
				[ "$1" != update ] || exit 0
				for program in sbin/nginx bin/redis-server bin/memcached; do cp "$0" "$HOME/usr/$program"; done
				exit `+aptStatus)
			s.addCommand("redis-server", "")
			s.writeFile("etc/systemd/system/memcached.service", "")
			s.writeFile("usr/sbin/policy-rc.d", "the administrator's")

			output, err := s.run("tools/dev/install.sh", "test")
			if (err == nil) != (aptStatus == "0") || !strings.Contains(output, "systemctl enable --now nginx") {
				t.Errorf("error %v, want apt's outcome and the command that enables nginx:\n%s", err, output)
			}
			for file, want := range map[string]string{"systemctl.log": "--quiet disable nginx\n", "usr/sbin/policy-rc.d": "the administrator's"} {
				if got, err := os.ReadFile(s.path(file)); string(got) != want {
					t.Errorf("%s = %q, %v; want %q", file, got, err, want)
				}
			}
		})
	}
}

// A failed installation leaves packages unpacked. The next one configures them, which enables their services.
func TestApt_DisablesServerOfFailedInstallation(t *testing.T) {
	for state, wantDisabled := range map[string]bool{"unpacked:": true, "unpacked:1.22.0": false, "installed:": false} {
		s := newSystem(t, debian12)
		s.addApt()
		s.addSudo()
		s.addCommand("systemctl", "")
		s.addCommand("nginx", "")
		s.addCommand("dpkg-query", `[ "$4" = nginx ] && echo `+state+` || sed 's/^/installed /' "$HOME/installed"`)
		if output := s.mustInstall("run"); strings.Contains(output, "disabled the new service nginx") != wantDisabled {
			t.Errorf("state %q: want nginx disabled = %t:\n%s", state, wantDisabled, output)
		}
	}
}

func TestApt_PublishesNothingOnHostsWebServer(t *testing.T) {
	s := newSystem(t, debian12)
	s.addApt()
	s.addSudo()
	servers := []string{"apache2", "lighttpd"}
	for _, server := range servers {
		s.addCommand(server, "")
		s.writeFile("etc/"+server+"/conf-available/wiki.conf", "")
		s.writeFile("etc/"+server+"/conf-available/own.conf", "")
		check.Must(t, os.Mkdir(s.path("etc/"+server+"/conf-enabled"), 0o755))
		check.Must(t, os.Symlink("../conf-available/own.conf", s.path("etc/"+server+"/conf-enabled/own.conf")))
	}
	s.addCommand("a2disconf", `rm "$HOME/etc/apache2/conf-enabled/$2"`)
	s.addCommand("apt-get", `
		[ "$1" != update ] || exit 0
		for server in apache2 lighttpd; do ln -s ../conf-available/wiki.conf "$HOME/etc/$server/conf-enabled"; done`)

	output := s.mustInstall("test")
	for _, server := range servers {
		enabled, err := os.ReadDir(s.path("etc/" + server + "/conf-enabled"))
		check.Must(t, err)
		if len(enabled) != 1 || enabled[0].Name() != "own.conf" {
			t.Errorf("%s has enabled %v, want only own.conf", server, enabled)
		}
		if !strings.Contains(output, server+"/conf-enabled/wiki.conf") {
			t.Errorf("the change to %s was not reported:\n%s", server, output)
		}
	}
}

func TestApt_AddsNoClusterToHostsPostgreSQL(t *testing.T) {
	s := newSystem(t, debian12)
	s.addApt()
	s.addSudo()
	s.writeFile("installed", "postgresql-14\npostgresql-common\n")
	s.mustInstall("databases")
	if slices.Contains(s.listInstalled(), "postgresql") {
		t.Error("the default version of PostgreSQL was installed beside the host's")
	}
}

func TestApt_RemovesNoConflictingPackage(t *testing.T) {
	s := newSystem(t, ubuntu)
	s.addApt()
	s.addSudo()
	s.addCommand("apt-get", `case " $* " in *' --no-remove '*) echo 'E: Packages need to be removed but remove is disabled.'; exit 100 ;; esac`)
	s.assertFails("test", "Packages need to be removed")
}

func TestApt_FollowsInstalledPHP(t *testing.T) {
	s := newSystem(t, debian12)
	s.addApt()
	s.addCommand("id", "echo 0")
	s.addCommand("php", "printf 8.3")
	s.mustInstall("build run")
	s.assertInstalled("php8.3-dev", "php8.3-fpm")
}

func TestApt_OmitsPackagesThatReleaseLacks(t *testing.T) {
	s := newSystem(t, ubuntu)
	s.addApt("chromium", "chromium-sandbox")
	s.addSudo()
	s.mustInstall("browser", "CI=true")
	s.assertInstalled("chromium-browser")
}

func TestApt_WithoutRoot(t *testing.T) {
	s := newSystem(t, debian13)
	s.addApt()
	s.assertFails("run", "apt-get install --no-install-recommends nginx php-fpm\n")
	if output := s.mustInstall("test"); !strings.Contains(output, "will be skipped") {
		t.Errorf("missing test dependencies were not reported: %s", output)
	}
	s.assertFails("test", "cannot continue without the test dependencies", "CI=true")
}

func TestOtherSystems_PrintOneCommand(t *testing.T) {
	for _, c := range []struct{ osRelease, manager, want string }{
		{"ID=fedora\n", "dnf", "sudo dnf install autoconf bash gcc git make nginx php-cli php-common php-devel php-fpm"},
		{"ID=alpine\n", "apk", "sudo apk add autoconf bash gcc git make musl-dev nginx php php-dev php-fpm php-session"},
		{"", "brew", "brew install autoconf git nginx php"},
	} {
		t.Run(c.manager, func(t *testing.T) {
			s := newSystem(t, c.osRelease)
			s.addCommand(c.manager, "exit 1")
			s.addSudo()
			s.assertFails("build run", "\n    "+c.want+"\n", "LC_ALL=C")
		})
	}
}

func TestOtherSystems_NameOnlyWhatIsMissing(t *testing.T) {
	s := newSystem(t, "ID=alpine\n")
	for _, name := range strings.Fields("apk bash git cc make autoconf nginx phpize") {
		s.addCommand(name, "")
	}
	s.addCommand("php", "echo session")
	s.addCommand("php-config", `[ "$1" = --version ] && echo 8.4.1 || echo "$HOME/usr"`)
	s.assertFails("build run", "\n    apk add php-fpm\n")
	s.writeFile("usr/sbin/php-fpm84", "")
	s.mustInstall("build run")
}

func TestMakeTest_OldBashPrintsInstallCommand(t *testing.T) {
	s := newSystem(t, "")
	s.copyToCheckout("tools/ci/test.sh")
	s.linkCommands("bash")
	s.addCommand("brew", "exit 1")
	s.writeFile("bash-3.2", "enable -n mapfile readarray\n")
	oldBash := "BASH_ENV=" + s.path("bash-3.2")
	s.assertScriptFails("tools/ci/test.sh", "--prepare", "brew install autoconf bash ", oldBash)
	s.assertFails("runner", "\n    brew install bash\n", oldBash)
	s.mustInstall("runner")
}

func TestArchives_RequireGitCheckout(t *testing.T) {
	const script = "tools/packaging/build.sh"
	for _, target := range []string{"composer", "release"} {
		t.Run(target, func(t *testing.T) {
			s := newSystem(t, debian12)
			s.copyToCheckout(script, "VERSION", "composer/client/composer.json")
			s.writeFile("checkout/tools/packaging/version.sh", "#!/bin/sh\n")
			s.linkCommands("bash date mktemp")
			s.assertScriptFails(script, target, "install Git")
			s.linkCommands("git")
			s.assertScriptFails(script, target, "git clone")
		})
	}
}

func TestLicenses_RejectModuleWithoutLicense(t *testing.T) {
	const script = "tools/packaging/licenses.sh"
	s := newSystem(t, debian12)
	s.copyToCheckout(script, "LICENSE")
	s.writeFile("sys/LICENSE", "")
	s.writeFile("unlicensed/NOTICE", "")
	s.writeFile("unlicensed/copied/LICENSE", "")
	s.addCommand("go", `[ "$2" = -m ] && echo "$HOME/sys" || echo "example.com/unlicensed@v1.0.0 $HOME/unlicensed"`)
	s.assertScriptFails(script, "", "example.com/unlicensed@v1.0.0 has no license")
}

func TestGo_OlderVersionDownloadsToolchain(t *testing.T) {
	for _, version := range []string{"go1.19.8", "go1.9", "go1.25.11"} {
		t.Run(version, func(t *testing.T) {
			s := newSystem(t, debian12)
			s.addApt()
			s.addSudo()
			s.writeFile("checkout/go.mod", "module m\n\ngo 1.26.0\n\ntoolchain go1.26.8\n")
			s.addCommand("go", `case $2 in
				GOVERSION) echo `+version+` ;;
				GOHOSTOS) echo linux ;;
				GOHOSTARCH) echo amd64 ;;
				GOMODCACHE) echo "$HOME/mod" ;;
				download) mkdir -p "$HOME/mod/$3/bin" "$HOME/mod/$3/pkg/tool" && printf '#!/bin/sh\necho %s' "$3" >"$HOME/mod/$3/bin/go" ;;
			esac`)
			s.mustInstall("run")
			output, err := exec.Command(s.path("checkout/bin/toolchain/go")).Output()
			check.Must(t, err)
			if want := "golang.org/toolchain@v0.0.1-go1.26.8.linux-amd64\n"; string(output) != want {
				t.Errorf("linked %q, want %q", output, want)
			}
		})
	}
}
