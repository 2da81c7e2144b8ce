package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestDoctor_FindsInvalidAndUnknownSettings(t *testing.T) {
	t.Parallel()
	check.RequireRoot(t, "run pools as several users")
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	dir := harness.NewDir(t)
	included := poolSection("unknown", "www-data", "php_admin_value[coatcheck.labelkey] = user", ";php_value[coatcheck.comment] = 1")
	harness.Must(t, os.WriteFile(dir+"/unknown.pool", []byte(strings.ReplaceAll(included, "DIR", dir)+"\n"), 0o600))
	fpm := startFPM(t, dir, append(d.SessionIni(), `session.save_path=""`),
		poolSection("socket", "www-data", `php_admin_value[coatcheck.socket]="unix:/run/shop.sock?auth=`+password+`"`),
		poolSection("prefix", "www-data", "php_value[coatcheck.prefix]="+strings.Repeat("p", 256)),
		poolSection("values", "www-data", "php_value[coatcheck.lock_failure]=read_only", "php_admin_value[coatcheck.lock_wait]=5s"),
		"[global]\ninclude=DIR/*.pool",
	)
	r := runDoctor(t, d, fpm, "--pool", "unix:"+dir+"/unknown.sock=www-data")
	r.expect("pool fpm", "settings", "ok", "names and values are valid")
	r.expect("pool socket", "settings", "failed", `coatcheck.socket = "unix:/run/shop.sock" is invalid`)
	r.expect("pool prefix", "settings", "failed", "coatcheck.prefix = ")
	r.expect("pool values", "settings", "failed", `coatcheck.lock_failure = "read_only" is invalid`)
	r.expect("pool values", "settings", "failed", `coatcheck.lock_wait = "5s" is invalid`)
	r.expect("pool unknown", "settings", "failed", "coatcheck.labelkey is not a setting")

	edited := poolSection("unknown", "www-data", "php_value[coatcheck.socket] = unix:/run/shop.sock\n")
	harness.Must(t, os.WriteFile(dir+"/unknown.pool", []byte(edited), 0o600))
	runDoctor(t, d, pools{}, "--pool", "unix:"+dir+"/unknown.sock=www-data").expect("pool unknown", "settings", "failed", "after a reload")

	fpm = startFPM(t, harness.NewDir(t), append(d.SessionIni(), "coatcheck.lockwait=1", "coatcheck.timeout_ms=1s"))
	r = runDoctor(t, d, fpm)
	r.expect("pool fpm", "settings", "failed", "coatcheck.lockwait is not a setting")
	r.expect("pool fpm", "settings", "failed", `coatcheck.timeout_ms = "1s" is invalid`)
}

func TestPool_InvalidSettingsAreNotSilent(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	docroot := harness.NewDir(t)
	harness.Must(t, os.WriteFile(filepath.Join(docroot, "use.php"), []byte(`<?php
		ini_set('coatcheck.lock_lease', '5');
		$isRejected = ini_set('coatcheck.socket', 'relative') === false && error_get_last() === null;
		$result = [@session_start() ? 'started' : 'failed', $isRejected ? 'rejected' : 'accepted', ini_get('coatcheck.lock_wait')];
		try {
			coatcheck_kv_get('key');
		} catch (Coatcheck\ConnectionException $e) {
			$result[] = $e->getMessage();
		}
		echo implode(' ', $result);`), 0o644))
	const invalidSocket, invalidPrefix = "php_value[coatcheck.socket]=unix:/run/shop.sock", "php_value[coatcheck.prefix]="
	trial := []string{
		"php_value[session.save_handler]=coatcheck_migration", "php_value[coatcheck.migration_stage]=trial",
		"php_value[coatcheck.migration_handler]=files", "php_value[session.save_path]=DIR/work",
	}
	for name, test := range map[string]struct {
		conf            []string
		want, directive string
	}{
		"socket":          {[]string{invalidSocket}, `failed rejected 30 coatcheck.socket = "unix:/run/shop.sock" is invalid`, "socket"},
		"empty socket":    {[]string{"php_value[coatcheck.socket]="}, `failed rejected 30 coatcheck.socket = "" is invalid`, "socket"},
		"prefix":          {[]string{invalidPrefix + strings.Repeat("p", 256)}, "failed rejected 30", "prefix"},
		"lock_wait":       {[]string{"php_value[coatcheck.lock_wait]=5s"}, "started rejected 30", "lock_wait"},
		"label_key":       {[]string{"php_value[coatcheck.label_key] = user_id # note"}, "started rejected 30", "label_key"},
		"socket in trial": {append([]string{invalidSocket}, trial...), "started rejected 30", "socket"},
		"prefix in trial": {append([]string{invalidPrefix + strings.Repeat("p", 256)}, trial...), "started rejected 30", "prefix"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := harness.NewDir(t)
			harness.MkdirForWorkers(t, dir+"/work")
			ini := append(d.SessionIni(), `session.save_path=""`, "auto_prepend_file=", "error_log=DIR/work/errors")
			pool := harness.StartPool(t, dir, harness.PoolConfig{Workers: 1, Ini: ini, Conf: test.conf, Docroot: docroot})
			for range 3 {
				if body := pool.Get("visitor", "use.php").Body; !strings.HasPrefix(body, test.want) {
					t.Errorf("got %q, want %q", body, test.want)
				}
			}
			log, _ := os.ReadFile(dir + "/work/errors")
			for _, directive := range []string{test.directive, "socket"} { // the script sets the latter
				if n := strings.Count(string(log), "] coatcheck."+directive+" = "); n != 1 {
					t.Errorf("%s was logged %d times, want once:\n%s", directive, n, log)
				}
			}
		})
	}
}
