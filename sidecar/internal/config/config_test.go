package config

import (
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestDurations(t *testing.T) {
	parses(t, parseDuration, map[string]time.Duration{
		"0": 0, "0s": 0, "30s": 30 * time.Second, "1m30s": 90 * time.Second, "500ms": 500 * time.Millisecond,
	})
	refuses(t, parseDuration, map[string]string{
		"30": `"30s"`, "1.5": "unit", "": "not a duration", "soon": "not a duration", "5 s": "not a duration", "1d": "not a duration",
	})
}

func TestSizes(t *testing.T) {
	parses(t, parseSize, map[string]Size{
		"0": 0, "1000": 1000, "64KiB": 65536, "16MiB": 16 << 20, "1GiB": 1 << 30, "2 MiB": 2 << 20,
		"9223372036854775807": math.MaxInt64,
	})
	refuses(t, parseSize, map[string]string{
		"16MB": "unknown unit", "16M": "unknown unit", "MiB": "not a size", "": "not a size", "-1": "not a size",
		"1.5MiB": "not a size", "9223372036854775807GiB": "more bytes", "9223372036854775808": "not a size",
	})
}

func TestModes(t *testing.T) {
	parses(t, parseMode, map[string]fs.FileMode{"0660": 0o660, "600": 0o600, "0o666": 0o666, "0": 0, "0777": 0o777})
	refuses(t, parseMode, map[string]string{"": "0660", "0888": "0660", "1777": "0660", "rw-rw----": "0660", "-1": "0660"})
}

func TestLevels(t *testing.T) {
	parses(t, parseLevel, map[string]slog.Level{
		"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
	})
	refuses(t, parseLevel, map[string]string{"": "unknown", "verbose": "unknown", "INFO": "unknown", "info+1": "unknown"})
}

func TestNumbers(t *testing.T) {
	parses(t, parseInt, map[string]int{"64": 64, "-1": -1})
	refuses(t, parseInt, map[string]string{"": "whole number", "1.5": "whole number", "0x10": "whole number", "many": "whole number"})
}

func TestAddresses(t *testing.T) {
	parses(t, parseAddr, map[string]Addr{
		"":                        {},
		"127.0.0.1:8131":          {"tcp", "127.0.0.1:8131"},
		":80":                     {"tcp", ":80"},
		"[::1]:0":                 {"tcp", "[::1]:0"},
		"unix:/run/php/fpm.sock":  {"unix", "/run/php/fpm.sock"},
		"unix:///run/php/p/../s":  {"unix", "/run/php/s"},
		"unix:/" + long(102):      {"unix", "/" + long(102)},
		"localhost:9000":          {"tcp", "localhost:9000"},
		"unix:/run/with space.so": {"unix", "/run/with space.so"},
	})
	refuses(t, parseAddr, map[string]string{
		"/run/php/fpm.sock":  `"unix:/run/php/fpm.sock"`,
		"unix:fpm.sock":      "must begin with",
		"unix:":              "must begin with",
		"unix:/" + long(103): "104 bytes",
		"8131":               "not an address",
		"::1:80":             "not an address",
		"host:http":          "port",
		"host:65536":         "port",
		"host:":              "port",
	})
}

func parses[T comparable](t *testing.T, parse func(string) (T, error), cases map[string]T) {
	t.Helper()
	for text, want := range cases {
		if got, err := parse(text); err != nil || got != want {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func refuses[T any](t *testing.T, parse func(string) (T, error), cases map[string]string) {
	t.Helper()
	for text, why := range cases {
		if got, err := parse(text); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%q: got %v, error %v; want an error with %q", text, got, err, why)
		}
	}
}

func long(n int) string { return strings.Repeat("a", n) }

func parseFlags(t *testing.T, arguments ...string) map[string]string {
	t.Helper()
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	given := RegisterFlags(fs)
	if err := fs.Parse(arguments); err != nil {
		t.Fatal(err)
	}
	return given
}

func TestFlagsAreTheOnesThatScriptsDependOn(t *testing.T) {
	var out strings.Builder
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.SetOutput(&out)
	RegisterFlags(fs)
	var names []string
	fs.VisitAll(func(f *flag.Flag) { names = append(names, f.Name) })
	if got, want := strings.Join(names, " "), "admin data fpm gate log-level resp socket"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	fs.PrintDefaults()
	for _, want := range []string{"-socket PATH\n", "COATCHECK_LOG_LEVEL", "(default info)", "(default /run/coatcheck/coatcheck.sock)"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the help lacks %q:\n%s", want, out.String())
		}
	}
}

func TestNamesAreUnique(t *testing.T) {
	seen := make(map[string]bool)
	for _, s := range settings {
		if seen[s.variable()] || isOthersVariable(s.variable()) {
			t.Errorf("%s: the variable %s has another use", s.key, s.variable())
		}
		seen[s.variable()] = true
	}
}

func TestLaterSourcesWin(t *testing.T) {
	file := writeFile(t, "socket = '/file'\nlog_level = 'warn'\nlog_format = 'json'\nlimits.connections = 1_000\n")
	environ := []string{"COATCHECK_SOCKET=/variable", "COATCHECK_LOG_LEVEL=error", "COATCHECK_CONFIG=/not/read", "HOME=/"}
	c, warnings, err := Load(file, environ, parseFlags(t, "--socket", "/flag"))
	if err != nil || len(warnings) != 0 {
		t.Fatal(warnings, err)
	}
	if c.Socket != "/flag" || c.LogLevel != slog.LevelError || c.LogFormat != "json" || c.Limits.Connections != 1000 || c.SocketMode != 0o660 {
		t.Errorf("got %+v", c)
	}
}

func TestAnEmptyValueTurnsOff(t *testing.T) {
	file := writeFile(t, "socket = '/file'\nadmin = '127.0.0.1:1'\ndata = '/var/lib/coatcheck'")
	c, _, err := Load("", []string{"COATCHECK_CONFIG=" + file, "COATCHECK_ADMIN="}, parseFlags(t, "--data", ""))
	if err != nil || c.Socket != "/file" || !c.Admin.IsZero() || c.Data != "" {
		t.Errorf("got %+v, %v", c, err)
	}
}

func TestWaysToWriteAFile(t *testing.T) {
	for _, text := range []string{
		"[lock]\nlease = '1s'",
		"lock.lease = '1s'",
		"lock = { lease = '1s' }",
		"[lock]\nlease = '1s'\n[front]\n#timeout = '60s'", // a section of an earlier version
		"[lock]\n'lease' = \"\"\"1s\"\"\"",
	} {
		c, _, err := Load(writeFile(t, text), nil, nil)
		if err != nil || c.Lock.Lease != time.Second {
			t.Errorf("%s: got %v, %v", text, c.Lock.Lease, err)
		}
	}
	c, _, err := Load(writeFile(t, "log-level = 'warn'\n[lock]\nmax_hold = 0\n[limits]\nmax_frame = 65536"), nil, nil)
	if err != nil || c.LogLevel != slog.LevelWarn || c.Lock.MaxHold != 0 || c.Limits.MaxFrame != 64*KiB {
		t.Errorf("got %+v, %v", c, err)
	}
}

func TestProblemsInAFile(t *testing.T) {
	const a = "[tenants.a]\nsocket = '/run/a'\n"
	for text, parts := range map[string][]string{
		"[lock]\nlease = '10ms'":          {`:2: lock.lease = "10ms": out of range`, "a duration from 100ms to 24h"},
		"[lock]\nlease = 30":              {`:2: lock.lease = "30":`, `write "30s"`},
		"[lock]\nlease = 1.5":             {`:2: lock.lease = "1.5":`, "unit"},
		"[limits]\nconnections = 'many'":  {`limits.connections = "many": not a whole number`, "from 1 to 1000000"},
		"[limits]\nconnections = true":    {"in quotes"},
		"[limits]\nconnections = [1]":     {"in quotes"},
		"limits.max_frame = '16MB'":       {`:1: limits.max_frame = "16MB"`, "MiB", "from 64KiB to 256MiB"},
		"socket_mode = 660":               {"in quotes", "octal"},
		"socket = ''":                     {"PHP cannot reach", "a path"},
		"socket = 'unix:/run/s'":          {"without \"unix:\""},
		"socket = '@name'":                {"abstract"},
		"socket = '/" + long(103) + "'":   {"104 bytes", "at most 103"},
		"socket = {}":                     {"in quotes"},
		"[socket]\npath = '/x'":           {":1: socket", "in quotes"},
		"socket_group = 'no such group'":  {"no such group on this machine"},
		"resp = '0.0.0.0:6379'":           {`:1: resp = "0.0.0.0:6379"`, "without a password", "redis.users"},
		"resp = ':6379'":                  {"other machines can use it"},
		"redis.users = 'users'":           {`:1: redis.users = "users": it is not an absolute path`},
		"admin = '0.0.0.0:80'":            {`"0.0.0.0:80"`, "other machines", "loopback", "unix:/path"},
		"admin = 'example.com:80'":        {"other machines"},
		"cluster.bind = 'unix:/run/b'":    {"cannot be a Unix socket", "allowed: host:port, or empty"},
		"fpm = '/run/php.sock'":           {`write "unix:/run/php.sock"`},
		"log_level = 'loud'":              {"debug, info, warn, error"},
		"log_format = 'xml'":              {"one of text, json"},
		"\n\nsokcet = '/x'":               {":3: unknown key sokcet = \"/x\"; did you mean socket?", "[lock], [session], [gate], [journal], [limits], [memory], [redis], [cluster], [tenants.NAME]"},
		"[lock]\nmax_hodl = '5m'":         {":2: unknown key lock.max_hodl = \"5m\"; did you mean lock.max_hold?; allowed in [lock]: lease, max_hold"},
		"max_hold = '5m'":                 {"did you mean lock.max_hold?"},
		"lock = { leese = '5m' }":         {":1: unknown key lock.leese"},
		"'' = 1":                          {`:1: unknown key  = "1"`},
		"lock.lease.x = 1":                {"lock.lease"},
		"lock = 5":                        {`:1: unknown key lock = "5"`},
		"[locks]\nlease = '1s'":           {":1: unknown key locks"},
		"[[lock]]":                        {":1: unknown key lock"},
		"socket = /run/x":                 {":1: not valid TOML"},
		"x = 1\nx = 2":                    {":2: not valid TOML", "x"},
		"socket = '" + long(500) + "\\n'": {"socket = \"" + long(100), "…: the path has 502 bytes"},

		a + "connections = -1":                                 {`:3: tenants.a.connections = "-1": out of range`, "from 0 to 1000000"},
		a + "allowed_uids = ['root', 'no such one']":           {`:3: tenants.a.allowed_uids = "root,no such one": there is no user "no such one"`},
		a + "allowed_uids = [-1]":                              {"no user"},
		a + "owner = 'no such one'":                            {"there is no such user"},
		a + "group = 'no such one'":                            {"there is no such group"},
		a + "sokcet = 1":                                       {`:3: unknown key tenants.a.sokcet = "1"`, "allowed in [tenants.a]: socket, mode, owner"},
		a + "[tenants.b]\nsocket = '/run/./a'":                 {":4: tenants.b.socket", "the path of tenants.a.socket too"},
		a + "[tenants.b]\nsocket = '/run/a.new'":               {":4: tenants.b.socket", "names end with .new while"},
		"socket = '/run/a'\n" + a:                              {":3: tenants.a.socket", "the path of socket too"},
		"admin = 'unix:/run/a'\n" + a:                          {"the path of admin too"},
		"[tenants.a]":                                          {`:1: tenants.a.socket = "": no client can reach this tenant`, "redis.users"},
		"[tenants.a]\nsocket = 'unix:/run/a'":                  {"not an absolute path"},
		"[tenants.default]\nsocket = '/run/a'":                 {"at the top of the file"},
		"[tenants.default]\nmode = '0666'":                     {"socket_mode"},
		"\n[tenants.'a b']\nsocket = '/run/a'":                 {`:2: [tenants."a b"]: a tenant cannot have this name`, "1 to 64 of"},
		"[tenants." + long(65) + "]":                           {"cannot have this name"},
		"[tenants.a.b]\nsocket = '/run/a'":                     {":1: unknown key tenants.a.b"},
		"tenants = 5":                                          {`:1: unknown key tenants = "5"`},
		"limits.input_buffer = '1MiB'":                         {":1: limits.input_buffer", "max_frame would never fit"},
		"limits.output_buffer = '1MiB'":                        {":1: limits.output_buffer", "max_frame would never fit"},
		"resp = '127.0.0.1:1'\nlimits.output_buffer = '32MiB'": {":2: limits.output_buffer", "redis.max_reply would never fit"},
	} {
		expectProblem(t, text, writeFile(t, text), nil, nil, parts)
	}
}

func TestProblemsElsewhere(t *testing.T) {
	expectProblem(t, "no file", "/no/such/file.toml", nil, nil, []string{"reading the configuration", "/no/such/file.toml", "no such file"})
	expectProblem(t, "variable", "", []string{"COATCHECK_LOCK_LEASE=30"}, nil,
		[]string{`variable COATCHECK_LOCK_LEASE: lock.lease = "30"`, `"30s"`, "from 100ms to 24h"})
	expectProblem(t, "empty variable", "", []string{"COATCHECK_LIMITS_CONNECTIONS="}, nil,
		[]string{`variable COATCHECK_LIMITS_CONNECTIONS: limits.connections = ""`})
	expectProblem(t, "flag", "", nil, parseFlags(t, "--admin", "10.0.0.1:80"),
		[]string{`flag --admin: admin = "10.0.0.1:80"`, "loopback"})
	expectProblem(t, "overridden", writeFile(t, "log_level = 'loud'"), []string{"COATCHECK_LOG_LEVEL=info"}, nil,
		[]string{":1: log_level", `"loud"`})
}

func expectProblem(t *testing.T, name, file string, environ []string, flags map[string]string, parts []string) {
	t.Helper()
	c, _, err := Load(file, environ, flags)
	if err == nil {
		t.Errorf("%s: accepted", name)
		return
	}
	if !reflect.DeepEqual(c, Config{}) {
		t.Errorf("%s: settings in spite of an error: %+v", name, c)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%s: the error lacks %q:\n%v", name, part, err)
		}
	}
}

func TestEveryProblemIsReportedInTheOrderOfTheFile(t *testing.T) {
	file := writeFile(t, "log_format = 'xml'\nsokcet = '/x'\nadmin = '0.0.0.0:1'\n[lock]\nlease = 5\n")
	_, _, err := Load(file, []string{"COATCHECK_LOCK_MAX_HOLD=x"}, parseFlags(t, "--resp", "0.0.0.0:1"))
	if err == nil {
		t.Fatal("accepted")
	}
	lines := strings.Split(err.Error(), "\n")
	want := []string{":1: log_format", ":2: unknown key", ":3: admin", ":5: lock.lease", "variable COATCHECK_LOCK_MAX_HOLD"}
	// resp without redis.users is not reported: it may be right once the rest is
	if len(lines) != len(want) {
		t.Fatalf("got %d problems, want %d:\n%v", len(lines), len(want), err)
	}
	for i := range want {
		if !strings.Contains(lines[i], want[i]) {
			t.Errorf("problem %d: got %s, want %s", i, lines[i], want[i])
		}
	}
}

func TestUnknownVariablesAreWarnings(t *testing.T) {
	_, warnings, err := Load("", []string{
		"COATCHECK_LOCK_LEESE=secret", "COATCHECK_FENCING_TOKEN=7", "COATCHECK_TEST_SOCKET=/x", "COATCHECK_DOCKER_TEST=1",
		"COATCHECKER=1", "COATCHECK_ANYTHING_ELSE=1", "PATH=/bin",
	}, nil)
	if err != nil || len(warnings) != 2 {
		t.Fatalf("got %q, %v; want two warnings", warnings, err)
	}
	if w := warnings[1]; !strings.Contains(w, "COATCHECK_LOCK_LEESE") || !strings.Contains(w, "did you mean COATCHECK_LOCK_LEASE?") || strings.Contains(w, "secret") {
		t.Errorf("got %s", w)
	}
	if w := warnings[0]; !strings.Contains(w, "COATCHECK_ANYTHING_ELSE") || strings.Contains(w, "did you mean") {
		t.Errorf("got %s", w)
	}
}

func TestAClusterIsWholeOrNone(t *testing.T) {
	whole := map[string]string{
		"bind": "127.0.0.1:7946", "cluster_id": "shop", "advertise": "127.0.0.1:7946",
		"peer_bind": "127.0.0.1:7947", "secret_file": "/etc/coatcheck/secret", "bootstrap_expect": "3", "join": "127.0.0.1:7946,127.0.0.2:7946",
	}
	load := func(change map[string]string) error {
		settings := maps.Clone(whole)
		maps.Copy(settings, change)
		text := "[cluster]\n"
		for key, value := range settings {
			switch {
			case key == "bootstrap_expect" && value != "":
				text += fmt.Sprintf("%s = %s\n", key, value)
			case value != "":
				text += fmt.Sprintf("%s = %q\n", key, value)
			}
		}
		_, _, err := Load(writeFile(t, text), nil, nil)
		return err
	}
	if err := load(nil); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ key, value, want string }{
		{"bind", "", "cluster.bind"},
		{"bootstrap_expect", "", "how many hosts there are to be"},
		{"cluster_id", "", "needs a name"},
		{"cluster_id", "a b", "cannot have this name"},
		{"advertise", "", "set the address"},
		{"peer_bind", "", "an address for their connections"},
		{"secret_file", "", "no cluster starts without a secret"},
		{"secret_file", "secret", "not an absolute path"},
		{"tls_cert", "/cert", "give all of tls_cert, tls_key and tls_ca"},
		{"join", "127.0.0.1", "cluster.join"},
	} {
		if err := load(map[string]string{c.key: c.value}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s = %q: the error lacks %q: %v", c.key, c.value, c.want, err)
		}
	}
}

func TestGroups(t *testing.T) {
	for group, want := range map[string]bool{"": true, "root": true, "0": true, "54321": true, "no such group": false, "-1": false} {
		if got := groupExists(group); got != want {
			t.Errorf("%q: got %v", group, got)
		}
	}
}

func TestCheckJudgesTheFileAlone(t *testing.T) {
	t.Setenv("COATCHECK_LOG_LEVEL", "loud") // would be an error if it were looked at
	if err := Check(writeFile(t, "socket = '/run/x.sock'\n")); err != nil {
		t.Error(err)
	}
	bad := writeFile(t, "log_level = 'loud'\nx = 1\n")
	want := bad + ":1: log_level = \"loud\": unknown level; allowed: one of debug, info, warn, error\n" +
		bad + ":2: unknown key x = \"1\"; allowed" + allowedIn("")
	if err := Check(bad); err == nil || err.Error() != want {
		t.Errorf("got %v\nwant %s", err, want)
	}
}

// FuzzLoad looks for a file or variable that makes Load panic.
func FuzzLoad(f *testing.F) {
	f.Add([]byte("socket = '/s'\n[lock]\nlease = '1s' # why\n[redis]\nconnections = 1_0\n"), "1s")
	f.Add([]byte("lock = { lease = 1.5, x = [1, {}] }\n[[front]]\n'' = 1\n[a.\"b.c\"]"), "")
	f.Add([]byte("socket = \"\\u0000\"\nlock.lease.x = 1979-05-27\nsocket_mode = 0o660\n[tenants.a]\nmode = 1"), "30")
	f.Fuzz(func(_ *testing.T, text []byte, lease string) {
		l := newLoader()
		l.readTOML("coatcheck.toml", text)
		l.readVariables(map[string]string{"COATCHECK_LOCK_LEASE": lease, "COATCHECK_" + lease: ""})
		l.validate()
	})
}
