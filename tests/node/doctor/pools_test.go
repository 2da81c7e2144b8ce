package doctor

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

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
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	harness.Must(t, listener.Close())
	marker := filepath.Join(harness.NewDir(t), "prepend.php")
	harness.Must(t, os.WriteFile(marker, []byte("<?php exit('the site ran');"), 0o644))
	fpm := startPools(t, d,
		poolSection("other-user", "nobody", "pm.status_path=/status", "pm.status_listen=DIR/status.sock"),
		poolSection("directory", "www-data", "php_admin_value[session.save_path]=/srv/shop", "listen="+listener.Addr().String()),
		poolSection("url", "www-data", `php_value[session.save_path]="unix://`+d.Socket()+`?prefix=blog"`),
		poolSection("prepend", "www-data", "php_value[coatcheck.prefix]=wiki", "php_value[auto_prepend_file]="+marker, "php_value[session.auto_start]=1"),
	)
	run := func(args ...string) *exec.Cmd {
		args = doctorCommand(d, fpm.PID(), args...).Args
		return exec.Command("sh", append([]string{"-c", `umask 077 && exec "$0" "$@"`}, args...)...)
	}

	runCommand(t, run("--json"))
	r := runCommand(t, run("--json"))
	r.expectStatus("warning")
	r.expect("daemon", "traffic", "warning", "no session was opened") // not even by the first run
	if n := d.Metric("coatcheck_sessions"); n != 0 {
		t.Errorf("the probe created %v sessions", n)
	}

	d.MustCall("session.open", "id", "abcdefghijklmnopqrstuvwxyz")
	r = runCommand(t, run("--json"))
	r.expectStatus("ok")
	r.expect("pool test", "version", "ok", "matches")
	r.expect("pool other-user (user nobody)", "namespace", "ok", `user nobody, prefix ""`)
	r.expect("pool directory (user www-data) at "+listener.Addr().String(), "namespace", "ok", `prefix "/srv/shop"`)
	r.expect("pool url", "namespace", "ok", `prefix "blog"`)
	r.expect("pool prepend", "handler", "ok", "coatcheck")
	if slices.ContainsFunc(r.Findings, func(f finding) bool { return strings.Contains(f.Subject, "status") }) {
		t.Errorf("pm.status_listen was taken for a pool: %+v", r.Findings)
	}
	text, err := run().Output()
	if err != nil || !strings.HasSuffix(string(text), " ok, 0 skipped, 0 warnings, 0 failed\n") {
		t.Errorf("%v: %s", err, text)
	}

	upgraded := doctorCommand(d, fpm.PID(), "--json")
	upgraded.Path = buildVersion(t, "99.0.0")
	runCommand(t, upgraded).expect("daemon", "version", "warning", "systemctl restart coatcheck")
}

func TestDoctor_FindsBrokenPools(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	private := harness.NewDir(t)
	harness.Must(t, os.Chmod(private, 0o700))
	d := harness.StartDaemon(t, harness.SocketGroupSetting()+`
		resp = "unix:DIR/resp"
		[session]
		user_aliases = ["daemon=www-data"]
		[tenants.restricted]
		socket = "DIR/restricted"
		mode = "0666"
		allowed_uids = ["root"]
		[tenants.private]
		socket = "`+private+`/s"
		mode = "0666"
		[tenants.rootgroup]
		socket = "DIR/rootgroup"`)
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
		poolSection("rootgroup", "www-data", socket(d.Path("rootgroup"))),
		poolSection("foreign", "www-data", socket(d.Path("resp")), "php_value[coatcheck.timeout_ms]=100"),
		poolSection("basedir", "www-data", "php_admin_value[open_basedir]="+site, savePath(site)),
		poolSection("autostart", "www-data", "php_admin_flag[session.auto_start]=on", savePath("/srv/auto")),
		poolSection("hardened", "www-data", "php_admin_value[disable_functions]=stream_socket_client", savePath("/srv/hardened")),
		poolSection("jail", "www-data", "chroot="+jail),
	)
	r := runDoctor(t, d, fpm.PID(), "--timeout", "2s")
	r.expectStatus("failed")
	r.expect("pool test", "socket", "ok", d.Socket())
	r.expect("pool test", "version", "ok", "matches")
	r.expect("pool test", "namespace", "warning", "with pool alias (user daemon)")
	r.expect("pool alias", "namespace", "warning", "php_value[coatcheck.prefix]")
	r.expect("pool outsider", "socket", "failed", "usermod -aG www-data nobody")
	r.expect("pool outsider", "namespace", "skipped", "session user")
	r.expect("pool files", "handler", "warning", "php_value[session.save_handler] = coatcheck")
	r.expect("pool redis", "handler", "warning", `"redis", with session.save_path "tcp://…"`)
	r.expect("pool leftover", "save_path", "failed", `php_value[session.save_path] = ""`)
	r.expect("pool option", "save_path", "failed", "unknown option auth")
	r.expect("pool bare", "save_path", "warning", "options are ignored")
	r.expect("pool missing", "socket", "failed", "php_value[coatcheck.socket] = "+d.Socket())
	r.expect("pool restricted", "socket", "failed", "Add the pool's user to the tenant's allowed_uids")
	r.expect("pool private", "socket", "failed", "chmod o+x "+private)
	r.expect("pool rootgroup", "socket", "failed", `socket_group = "www-data"`)
	r.expect("pool foreign", "socket", "failed", "not a coatcheck socket")
	r.expect("pool autostart", "handler", "ok", "coatcheck")
	r.expect("pool hardened", "socket", "ok", "the extension connects")
	if _, err := os.Readlink("/proc/" + strconv.Itoa(fpm.Children(t)[0]) + "/root"); err == nil {
		r.expect("pool basedir", "probe", "skipped", "--probe-dir")
		r.expect("pool jail", "socket", "failed", "chroot")
	} else { // without CAP_SYS_PTRACE, only the probe can identify a worker
		r.expect("pool at", "probe", "skipped", "--probe-dir")
	}
	if n := d.Metric("coatcheck_sessions"); n != 0 {
		t.Errorf("the probe left %v sessions behind", n)
	}
	if strings.Contains(fpm.Log(), password) {
		t.Errorf("php-fpm logged a password: %s", fpm.Log())
	}
	expectNoProbeFiles(t, jail+"/tmp")
}

func TestDoctor_ProbesInsideOpenBasedir(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	site := harness.NewDir(t)
	fpm := harness.StartPool(t, site, harness.PoolConfig{Workers: 1, Ini: d.SessionIni(), Conf: []string{"php_admin_value[open_basedir]=DIR"}})
	runDoctor(t, d, fpm.PID()).expect("pool", "probe", "skipped", "--probe-dir unix:"+site+"/fpm.sock=DIRECTORY")
	runDoctor(t, d, fpm.PID(), "--probe-dir", "unix:"+site+"/fpm.sock="+site).expect("pool test", "socket", "ok", d.Socket())
	expectNoProbeFiles(t, site)
}

func TestDoctor_FindsMissingExtension(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	fpm := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Workers: 1, Ini: []string{"session.save_handler=coatcheck"}})
	runDoctor(t, d, fpm.PID()).expect("pool test", "handler", "failed", "Install php-coatcheck")
}

func TestDoctor_FindsReplacedExtension(t *testing.T) {
	t.Parallel()
	harness.RequirePHP(t)
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	extension := filepath.Join(harness.NewDir(t), "coatcheck.so")
	harness.Must(t, exec.Command("cp", harness.Extension, extension).Run())
	fpm := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{
		Workers: 1, Ini: []string{"extension=" + extension, "coatcheck.socket=" + d.Socket()},
	})
	harness.Must(t, os.Remove(extension))
	runDoctor(t, d, fpm.PID()).expect("pool test", "version", "warning", "Reload php-fpm")
}

func TestDoctor_SkipsWhatItCannotCheck(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.StartDaemon(t, "socket_mode = '0666'")
	fpm := startPools(t, d)

	r := runCommand(t, runAsNobody(doctorCommand(d, fpm.PID(), "--json")))
	r.expectStatus("skipped")
	r.expect("daemon", "memory", "skipped", "as root")
	r.expect("php-fpm", "pools", "skipped", "as root")

	harness.Must(t, os.Chmod(d.Socket(), 0o600))
	r = runCommand(t, runAsNobody(doctorCommand(d, fpm.PID(), "--json")))
	r.expectStatus("skipped")
	r.expect("daemon", "daemon", "skipped", "permission denied")

	harness.Must(t, os.Chmod(d.Socket(), 0o666))
	d.Stop()
	r = runDoctor(t, d, fpm.PID())
	r.expect("daemon", "daemon", "failed", "systemctl start coatcheck")
	for _, check := range []string{"version", "memory", "disk", "traffic", "cluster"} {
		r.expect("daemon", check, "skipped", "Fix the daemon first")
	}
	r.expect("pool test", "handler", "ok", "coatcheck")
	r.expect("pool test", "socket", "failed", "systemctl start coatcheck")

	fpm.Stop()
	runDoctor(t, d, fpm.PID()).expect("php-fpm", "pools", "skipped", "not a running php-fpm master")
}

func TestDoctor_RemovesProbeWhenInterrupted(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	site := harness.NewDir(t)
	fpm := harness.StartPool(t, site, harness.PoolConfig{Workers: 1, Ini: d.SessionIni()})
	worker := fpm.Children(t)[0]
	harness.Must(t, syscall.Kill(worker, syscall.SIGSTOP))
	defer syscall.Kill(worker, syscall.SIGCONT)
	doctor := harness.StartProcess(t, d.Path("doctor.log"), doctorCommand(d, fpm.PID(), "--timeout", "1h", "--probe-dir", "unix:"+site+"/fpm.sock="+site))
	harness.Eventually(t, harness.Timeout, "the probe is installed", func() (bool, string) {
		files, _ := filepath.Glob(site + "/coatcheck-doctor-*/probe.php")
		return len(files) > 0, doctor.Log()
	})
	if code, _ := doctor.Stop(); code != 1 {
		t.Errorf("exit code %d, want 1: %s", code, doctor.Log())
	}
	expectNoProbeFiles(t, site)
}
