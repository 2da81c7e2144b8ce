package doctor

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// buildVersion returns a binary that reports the given version.
func buildVersion(t *testing.T, version string) string {
	t.Helper()
	binary := filepath.Join(harness.NewDir(t), "coatcheck")
	cmd := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w -X github.com/coatcheck/coatcheck/sidecar/internal/cli.Version="+version, "-o", binary, "./sidecar/cmd/coatcheck")
	cmd.Dir = harness.Root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return binary
}

func TestDoctor_PassesHealthyInstallation(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	harness.RequirePHP(t)
	d := harness.StartDaemon(t, "socket_mode = '0666'\ndata = 'DIR/data'\n[memory]\nlimit = '64MiB'")
	if d.Cluster != nil {
		d.Cluster.AwaitBalance() // a change of leader causes a brief warning
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	harness.Must(t, listener.Close())
	marker := filepath.Join(harness.NewDir(t), "prepend.php")
	harness.Must(t, os.WriteFile(marker, []byte("<?php exit('the site ran');"), 0o644))
	fpm := startPools(t, d,
		poolSection("other-user", "nobody"),
		strings.Replace(poolSection("directory", "www-data", "php_admin_value[session.save_path]=/srv/shop"), "DIR/directory.sock", listener.Addr().String(), 1),
		poolSection("url", "www-data", `php_value[session.save_path]="unix://`+d.Socket()+`?prefix=blog"`),
		poolSection("prepend", "www-data", "php_value[coatcheck.prefix]=wiki", "php_value[auto_prepend_file]="+marker, "php_value[session.auto_start]=1"),
	)
	run := func(args ...string) *exec.Cmd {
		args = doctorCommand(d, fpm, args...).Args
		return exec.Command("sh", append([]string{"-c", `umask 077 && exec "$0" "$@"`}, args...)...)
	}

	runCommand(t, run("--json"))
	r := runCommand(t, run("--json"))
	r.expectStatus("warning")
	r.expect("daemon", "traffic", "warning", "no session was opened") // not even by the first run
	d.Reporters()[0].AwaitMetric("coatcheck_sessions", 0)             // the probes leave none behind

	d.MustCall("session.open", "id", "abcdefghijklmnopqrstuvwxyz")
	r = runCommand(t, run("--json"))
	r.expectStatus("ok")
	r.expect("pool fpm", "version", "ok", "matches")
	r.expect("pool other-user (user nobody)", "namespace", "ok", `user nobody, prefix ""`)
	r.expect("pool "+listener.Addr().String()+" (user www-data)", "namespace", "ok", `prefix "/srv/shop"`)
	r.expect("pool url", "namespace", "ok", `prefix "blog"`)
	r.expect("pool prepend", "handler", "ok", "coatcheck")
	r.expect("clients of user nobody", "client", "ok", `SAPI "fpm-fcgi" last connected with php-coatcheck`)
	runDoctor(t, d, pools{}).expectStatus("ok")
	text, err := run().Output()
	if err != nil || !strings.HasSuffix(string(text), " ok, 0 skipped, 0 warnings, 0 failed\n") {
		t.Errorf("%v: %s", err, text)
	}

	upgraded := doctorCommand(d, fpm, "--json")
	upgraded.Path = buildVersion(t, "99.0.0")
	runCommand(t, upgraded).expect("daemon", "version", "warning", "systemctl restart coatcheck")
}

func TestDoctor_FindsBrokenPools(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.NewDaemon(t, harness.SocketGroupSetting()+`
		resp = "unix:DIR/resp"
		[session]
		user_aliases = ["daemon=www-data"]
		[tenants.restricted]
		socket = "DIR/restricted"
		mode = "0666"
		allowed_uids = ["root"]
		[tenants.private]
		socket = "DIR/private/s"
		mode = "0666"
		[tenants.rootgroup]
		socket = "DIR/rootgroup"`)
	for _, node := range d.Nodes() {
		harness.Must(t, os.Mkdir(node.Path("private"), 0o700))
	}
	d.Start()
	private := d.Path("private")
	savePath := func(path string) string { return `php_admin_value[session.save_path]="` + path + `"` }
	socket := func(path string) string { return "php_admin_value[coatcheck.socket]=" + path }
	site, jail := harness.NewDir(t), harness.NewDir(t)
	harness.Must(t, os.Mkdir(jail+"/tmp", 0o755))
	fpm := startPools(t, d,
		poolSection("outsider", "nobody"),
		poolSection("alias", "daemon", "group=www-data"),
		poolSection("files", "www-data", "php_admin_value[session.save_handler]=files"),
		poolSection("redis", "www-data", "php_admin_value[session.save_handler]=redis", savePath("tcp://cache:6379?auth="+password)),
		poolSection("leftover", "www-data", savePath("tcp://user:"+password+"@cache:6379")),
		poolSection("option", "www-data", savePath("unix:///run/redis.sock?auth="+password)),
		poolSection("bare", "www-data", savePath("/run/redis.sock?auth="+password)),
		poolSection("missing", "www-data", socket(d.Path("missing"))),
		poolSection("restricted", "www-data", socket(d.Path("restricted"))),
		poolSection("private", "www-data", socket(private+"/s")),
		poolSection("bait", "www-data", socket(private+"/../"+filepath.Base(private)+"/s")),
		poolSection("rootgroup", "www-data", socket(d.Path("rootgroup"))),
		poolSection("foreign", "www-data", socket(d.Path("resp")), "php_value[coatcheck.timeout_ms]=100"),
		poolSection("basedir", "www-data", "php_admin_value[open_basedir]="+site, savePath(site)),
		poolSection("autostart", "www-data", "php_admin_flag[session.auto_start]=on", savePath("/srv/auto")),
		poolSection("hardened", "www-data", "php_admin_value[disable_functions]=stream_socket_client", savePath("/srv/hardened")),
		poolSection("jail", "www-data", "chroot="+jail),
	)
	r := runDoctor(t, d, fpm, "--timeout", "2s")
	r.expectStatus("failed")
	r.expect("pool fpm", "socket", "ok", d.Socket())
	r.expect("pool fpm", "version", "ok", "matches")
	r.expect("pool fpm", "namespace", "warning", "with pool alias (user daemon)")
	r.expect("pool alias", "namespace", "warning", "php_value[coatcheck.prefix]")
	r.expect("pool outsider", "socket", "failed", "usermod -aG coatcheck-clients nobody")
	r.expect("pool outsider", "namespace", "skipped", "session user")
	r.expect("pool files", "handler", "warning", "php_value[session.save_handler] = coatcheck")
	r.expect("pool redis", "handler", "warning", `"redis", with session.save_path "tcp://…"`)
	r.expect("pool leftover", "save_path", "failed", `php_value[session.save_path] = ""`)
	r.expect("pool option", "save_path", "failed", "unknown option auth")
	r.expect("pool bare", "save_path", "warning", "options are ignored")
	r.expect("pool missing", "socket", "failed", "php_value[coatcheck.socket] = "+d.Socket())
	r.expect("pool restricted", "socket", "failed", "Add the pool's user to the tenant's allowed_uids")
	r.expect("pool private", "socket", "failed", "chmod o+x "+private)
	r.expect("pool rootgroup", "socket", "failed", `socket_group = "coatcheck-clients"`)
	r.expect("pool foreign", "socket", "failed", "not a coatcheck socket")
	r.expect("pool autostart", "handler", "ok", "coatcheck")
	r.expect("pool hardened", "socket", "ok", "the extension connects")
	r.expect("pool bait", "socket", "failed", "name a socket of the daemon")
	r.expect("pool basedir", "probe", "skipped", "--probe-dir")
	r.expect("pool jail", "probe", "skipped", "chroot")
	r.expect("pool jail", "probe", "skipped", "Under PrivateTmp=, as on RHEL, run `mkdir /var/www/")
	d.Reporters()[0].AwaitMetric("coatcheck_sessions", 0) // the probes leave none behind
	if strings.Contains(fpm.Log(), password) {
		t.Errorf("php-fpm logged a password: %s", fpm.Log())
	}
	expectNoProbeFiles(t, jail+"/tmp")
}

// Only doctor sees the membership, so the worker is denied for no visible reason, as under SELinux.
func TestDoctor_DoesNotTellMemberToJoinGroup(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "replace /etc/group in a mount namespace")
	d := harness.StartDaemon(t, "socket_group = '64003'\n[tenants.rootgroup]\nsocket = 'DIR/rootgroup'")
	fpm := startPools(t, d, poolSection("rootgroup", "www-data", "php_admin_value[coatcheck.socket]="+d.Path("rootgroup")))
	harness.Must(t, os.WriteFile(d.Path("group"), []byte("coatcheck-clients:x:64003:www-data\n"), 0o644))
	withGroups := []string{"--mount", "sh", "-ec", `mount --bind "$0" /etc/group; exec "$@"`, d.Path("group")}

	r := runCommand(t, exec.Command("unshare", append(withGroups, doctorCommand(d, fpm, "--json").Args...)...))
	r.expect("pool fpm", "socket", "failed", "For SELinux, run `ausearch")
	r.expect("pool rootgroup", "socket", "failed", `socket_group = "coatcheck-clients"`)
	for _, f := range r.Findings {
		if strings.Contains(f.Fix, "usermod") {
			t.Errorf("%s: the fix adds the user to a group: %s", f.Subject, f.Fix)
		}
	}
}

func TestDoctor_ProbesInsideOpenBasedir(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	site := harness.NewDir(t)
	harness.MkdirForWorkers(t, site)
	fpm := startFPM(t, site, d.SessionIni(), "php_admin_value[open_basedir]=DIR")
	runDoctor(t, d, fpm).expect("pool", "probe", "skipped", "--probe-dir unix:"+site+"/fpm.sock=DIRECTORY")
	runDoctor(t, d, fpm, "--probe-dir", "unix:"+site+"/fpm.sock="+site).expect("pool fpm", "socket", "ok", d.Socket())
	expectNoProbeFiles(t, site)
}

func TestDoctor_SkipsPoolThatAdmitsOnlyWebServer(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.StartDaemon(t, "socket_mode = '0666'")
	webServer := []string{"listen.group=www-data", "listen.mode=0660"}
	r := runDoctor(t, d, startPools(t, d,
		poolSection("closed", "nobody", append(webServer, "listen.owner=www-data")...),
		poolSection("fixed", "nobody", webServer...),
	))
	r.expect("pool closed", "probe", "skipped", "listen.owner = nobody")
	r.expect("pool fixed", "socket", "ok", d.Socket())
}

func TestDoctor_FindsMissingExtension(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	for _, handler := range []string{"coatcheck", "coatcheck_migration"} {
		fpm := startFPM(t, harness.NewDir(t), []string{"session.save_handler=" + handler})
		runDoctor(t, d, fpm).expect("pool fpm", "handler", "failed", "50-coatcheck.ini in PHP's conf.d")
	}
}

func TestDoctor_FindsOutdatedExtensionInHandshake(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, "")
	runDoctor(t, d, pools{}).expect("php-fpm", "pools", "skipped", "--pool ADDRESS=USER")
	connect := func(version string) {
		c, err := client.Dial(t.Context(), d.Socket(), "php-coatcheck/"+version)
		harness.Must(t, err)
		harness.Must(t, c.Close())
	}
	connect("0.0.1")
	runDoctor(t, d, pools{}).expect("clients of", "client", "warning", `extension "0.0.1"`)
	connect(harness.CurrentVersion(t))
	runDoctor(t, d, pools{}).expect("clients of", "client", "ok", "php-coatcheck")
}

func TestDoctor_SkipsWhatItCannotCheck(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.StartDaemon(t, "socket_mode = '0666'")
	if d.Cluster != nil {
		d.Cluster.AwaitBalance() // a change of leader causes a brief warning
	}
	fpm := startPools(t, d)

	r := runCommand(t, runAsNobody(doctorCommand(d, fpm, "--json")))
	r.expectStatus("skipped")
	r.expect("daemon", "memory", "skipped", "as root")
	r.expect("pool fpm", "probe", "skipped", "as root")

	harness.Must(t, os.Chmod(d.Socket(), 0o600))
	r = runCommand(t, runAsNobody(doctorCommand(d, fpm, "--json")))
	r.expectStatus("skipped")
	r.expect("daemon", "daemon", "skipped", "permission denied")

	harness.Must(t, os.Chmod(d.Socket(), 0o666))
	d.Stop()
	r = runDoctor(t, d, fpm)
	r.expect("daemon", "daemon", "failed", "systemctl start coatcheck")
	for _, check := range []string{"version", "memory", "disk", "traffic", "cluster"} {
		r.expect("daemon", check, "skipped", "Fix the daemon first")
	}
	r.expect("pool fpm", "handler", "ok", "coatcheck")
	r.expect("pool fpm", "socket", "failed", "systemctl start coatcheck")

	fpm.Stop()
	runDoctor(t, d, fpm).expect("pool fpm", "probe", "skipped", "Check the address")
}

func TestDoctor_RemovesProbeWhenInterrupted(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	site := harness.NewDir(t)
	harness.MkdirForWorkers(t, site)
	fpm := startFPM(t, site, d.SessionIni())
	worker := fpm.Children(t)[0]
	harness.Must(t, syscall.Kill(worker, syscall.SIGSTOP))
	defer syscall.Kill(worker, syscall.SIGCONT)
	doctor := harness.StartProcess(t, d.Path("doctor.log"), doctorCommand(d, fpm, "--timeout", "1h", "--probe-dir", "unix:"+site+"/fpm.sock="+site))
	harness.Eventually(t, harness.Timeout, "the probe is installed", func() (bool, string) {
		files, _ := filepath.Glob(site + "/coatcheck-doctor-*/*/probe.php")
		return len(files) > 0, doctor.Log()
	})
	if code, _ := doctor.Stop(); code != 1 {
		t.Errorf("exit code %d, want 1: %s", code, doctor.Log())
	}
	expectNoProbeFiles(t, site)
}
