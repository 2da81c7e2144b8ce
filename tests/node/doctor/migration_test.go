package doctor

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// migratingPool returns the configuration of a pool that writes both an old store and coatcheck.
func migratingPool(name, stage, handler, savePath string, lines ...string) string {
	return poolSection(name, "www-data", append(lines,
		"php_value[session.save_handler]=coatcheck_migration",
		"php_value[coatcheck.migration_stage]="+stage,
		"php_value[coatcheck.migration_handler]="+handler,
		`php_value[session.save_path]="`+savePath+`"`,
	)...)
}

func TestDoctor_ChecksMigratingPools(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	redisSocket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(redisSocket, 0o777))
	callRedis := func(args ...string) string {
		cmd := exec.Command("redis-cli", append([]string{"-s", redisSocket}, args...)...)
		cmd.Env = append(os.Environ(), "REDISCLI_AUTH="+password)
		output, err := cmd.Output()
		harness.Must(t, err)
		return strings.TrimSpace(string(output))
	}
	callRedis("CONFIG", "SET", "requirepass", password)
	redis := "unix://" + redisSocket + "?prefix=old&auth=" + password
	directory := harness.NewDir(t)
	harness.MkdirForWorkers(t, directory)

	const autoStart = "php_admin_flag[session.auto_start]=on"
	const shop = "php_value[coatcheck.prefix]=shop"
	noDaemon := "php_value[coatcheck.socket]=" + d.Path("missing")
	ini := append(d.SessionIni(), `session.save_path=""`, "extension=igbinary", "extension=redis", "log_errors=On")
	fpm := startFPM(t, harness.NewDir(t), ini,
		migratingPool("files", "trial", "files", directory, autoStart),
		migratingPool("redis", "shadow", "redis", redis, shop, autoStart),
		migratingPool("tcp", "live", "redis", "tcp://cache:6379?auth="+password, "php_value[coatcheck.prefix]=blog"),
		poolSection("finished", "www-data", shop),
		migratingPool("stage", "dual", "redis", redis, shop),
		migratingPool("unloaded", "trial", "memcached", "cache:11211", shop),
		migratingPool("mismatch", "trial", "files", "tcp://cache:6379?auth="+password),
		migratingPool("prefix", "trial", "redis", redis),
		migratingPool("trial-down", "trial", "files", directory, noDaemon, autoStart),
		migratingPool("shadow-down", "shadow", "redis", redis, shop, noDaemon, autoStart),
		migratingPool("hardened-down", "trial", "redis", redis, shop, noDaemon, "php_admin_value[disable_functions]=stream_socket_client"),
	)
	r := runDoctor(t, d, fpm)

	r.expect("pool files", "migration", "ok", `stage "trial", and the old handler is "files"`)
	r.expect("pool redis", "migration", "ok", `stage "shadow", and the old handler is "redis"`)
	r.expect("pool tcp", "migration", "ok", `stage "live"`)
	for _, pool := range []string{"pool files", "pool redis", "pool tcp"} {
		r.expect(pool, "handler", "ok", "coatcheck_migration")
		r.expect(pool, "socket", "ok", d.Socket())
		r.expect(pool, "version", "ok", "matches")
	}
	r.expect("pool files", "namespace", "ok", `prefix "`+directory+`"`)
	r.expect("pool tcp", "namespace", "ok", `prefix "blog"`)
	r.expect("pool redis", "namespace", "warning", "with pool finished (user www-data), so")
	r.expect("pool stage", "migration", "failed", "trial, shadow")
	r.expect("pool unloaded", "migration", "failed", "memcached")
	r.expect("pool mismatch", "migration", "failed", `"tcp://…" is not a directory`)
	r.expect("pool prefix", "migration", "failed", "coatcheck.prefix")
	r.expect("pool prefix", "socket", "ok", d.Socket())
	for _, pool := range []string{"pool trial-down", "pool shadow-down", "pool hardened-down"} {
		r.expect(pool, "socket", "failed", "php_value[coatcheck.socket] = "+d.Socket())
	}
	for _, f := range r.Findings {
		if !strings.HasPrefix(f.Subject, "pool finished") && strings.Contains(f.Fix, "save_path") {
			t.Errorf("a fix would change the address of the old store: %+v", f)
		}
	}

	if files, err := os.ReadDir(directory); err != nil || len(files) > 0 {
		t.Errorf("the probe left session files behind: %v %v", files, err)
	}
	if !strings.Contains(callRedis("INFO", "commandstats"), "cmdstat_get") {
		t.Error("session.auto_start did not reach Redis")
	}
	if keys := callRedis("DBSIZE"); keys != "0" {
		t.Errorf("the probe left %s keys in Redis", keys)
	}
	d.Reporters()[0].AwaitMetric("coatcheck_sessions", 0) // the probes leave none behind
	if strings.Contains(fpm.Log(), password) {
		t.Errorf("php-fpm logged a password: %s", fpm.Log())
	}
}
