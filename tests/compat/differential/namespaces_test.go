package differential

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// expectCount increments the counter in a session and checks the result.
func expectCount(t *testing.T, pool *harness.Pool, id string, want int, query ...string) {
	t.Helper()
	if got := pool.Get(id, "count.php", query...).MustBeOK(t).Number("n"); got != want {
		t.Fatalf("session %s with %v: counter is %d, want %d", id, query, got, want)
	}
}

func expectRefusal(t *testing.T, pool *harness.Pool, id string) {
	t.Helper()
	pool.Get(id, "count.php").MustWarn(t, "belongs to another Unix user")
}

func savePath(path string) string { return "save_path=" + url.QueryEscape(path) }

// cli runs the coatcheck command.
type cli struct {
	t      *testing.T
	daemon *harness.Daemon
	user   string // empty means the user that runs the tests
	cwd    string
}

// expect checks the command's exit code, and that its output contains want.
func (c cli) expect(code int, want string, args ...string) string {
	c.t.Helper()
	cmd := exec.Command(harness.Binary, args...)
	cmd.Dir = c.cwd
	cmd.Env = append(harness.Environment(),
		"COATCHECK_SOCKET="+c.daemon.Socket(), "COATCHECK_DATA="+c.daemon.Path("data"))
	if c.user != "" {
		account, err := user.Lookup(c.user)
		harness.Must(c.t, err)
		uid, err := strconv.ParseUint(account.Uid, 10, 32)
		harness.Must(c.t, err)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid)}}
	}
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(output), want) {
		c.t.Fatalf("coatcheck %q: %v, want exit code %d and %q:\n%s", args, err, code, want, output)
	}
	return string(output)
}

func runAs(name string) harness.PoolConfig {
	return harness.PoolConfig{Workers: 1, Conf: []string{"user=" + name}}
}

func TestSavePath_SelectsSameNamespaceEverywhere(t *testing.T) {
	t.Parallel()
	root := harness.NewDir(t)
	long := root + strings.Repeat("/"+strings.Repeat("x", 200), 8)
	for _, dir := range []string{root + "/a/sub", root + "/b", long + "/1", long + "/2"} {
		harness.Must(t, os.MkdirAll(dir, 0o755))
	}
	harness.Must(t, os.Symlink("a", root+"/link"))
	harness.Must(t, os.Symlink("a/sub", root+"/deep"))
	// Each row lists the spellings of one namespace.
	namespaces := [][]string{
		{"", "/var/lib/php/sessions", "2;/var/lib/php/sessions/", "unix://?lock_wait=5"},
		{
			root + "/a", root + "/a/", root + "//a/.//", "2;" + root + "/a", "2;0600;" + root + "/a",
			"a", "./a/", "1;b/../a", root + "/link", root + "/deep/..", "deep/..",
		},
		{root + "/b"},
		{root + "/a/sub"},
		{root + "/a/gone/x", root + "/link/gone//x/", root + "/a/gone/y/../x/."},
		{root + "/semi;colon?q", "0;600;" + root + "/semi;colon?q"},
		{"/coatcheck-missing", "//coatcheck-missing/"},
		{"/tmp"},
		{"/"},
		{long + "/1"},
		{long + "/2"},
	}
	daemon := harness.StartDaemon(t, daemonSettings)
	operator := cli{t: t, daemon: daemon, cwd: root}
	for _, prefix := range []string{"", "shop"} {
		php := harness.PoolConfig{Workers: 1, Ini: []string{"coatcheck.prefix=" + prefix}}
		native := startPool(t, extension, daemon, php)
		userland := startPool(t, composer, daemon, php)
		for _, spellings := range namespaces {
			for i, path := range spellings {
				expectCount(t, native, "id", 2*i+1, savePath(path), "cwd="+root)
				expectCount(t, userland, "id", 2*i+2, savePath(path), "cwd="+root)
			}
			for _, path := range spellings {
				expectCount(t, native, "ended", 1, savePath(path), "cwd="+root, "label=ended")
				operator.expect(0, "1\n", "sessions", "end", "--label", "ended",
					"--save-path", path, "--prefix", prefix)
			}
		}
		for _, path := range []string{"missing", "tcp://redis:6379", "memcached:11211"} {
			native.Get("id", "count.php", savePath(path)).MustWarn(t, "neither a directory", "left over from Redis")
			userland.Get("id", "count.php", savePath(path)).MustWarn(t, "neither a directory", "left over from Redis")
		}
	}
}

func TestSavePath_ReportsLeftoverRedisSocket(t *testing.T) {
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	socket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(socket, 0o777))
	path := savePath("unix://" + socket + "?timeout_ms=100")
	startPool(t, extension, daemon, harness.PoolConfig{}).Get("id", "count.php", path).MustWarn(t, "such as Redis")
	startPool(t, composer, daemon, harness.PoolConfig{}).Get("id", "count.php", path).MustWarn(t, "such as Redis")
}

func TestSavePath_PoolSettings(t *testing.T) {
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	reference := startPool(t, extension, daemon, harness.PoolConfig{Workers: 1})
	for _, h := range []handler{extension, composer} {
		for i, ini := range [][]string{
			{"session.save_path=", "sys_temp_dir=/srv/site"},
			{`session.save_path="2;0600;/srv/site/"`, "open_basedir=" + harness.Dir},
		} {
			id := fmt.Sprint(h, i)
			expectCount(t, startPool(t, h, daemon, harness.PoolConfig{Workers: 1, Ini: ini}), id, 1)
			expectCount(t, reference, id, 2, savePath("/srv/site"))
			expectCount(t, reference, id, 3, savePath("unix://?prefix=/srv/site"))
		}
	}
}

func TestUsers_AreIsolated(t *testing.T) {
	check.RequireRoot(t, "run pools as several users")
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	owner := startPool(t, extension, daemon, runAs("www-data"))
	other := startPool(t, composer, daemon, runAs("nobody"))
	unnamed := startPool(t, extension, daemon, runAs("54321"))
	for id, pool := range map[string]*harness.Pool{"id": owner, "other": other, "unnamed": unnamed} {
		expectCount(t, pool, id, 1, "label=admin")
	}
	expectRefusal(t, other, "id")
	expectCount(t, other, "id", 1, savePath("unix://?prefix=www-data:"))

	holder, err := client.DialAs(t.Context(), daemon.Socket(), "test", "www-data")
	harness.Must(t, err)
	defer holder.Close()
	_, err = holder.Call(t.Context(), "session.open", client.NewParams("id", "id", "token", "t"))
	harness.Must(t, err)
	expectRefusal(t, other, "id")

	root := cli{t: t, daemon: daemon}
	otherUser := cli{t: t, daemon: daemon, user: "nobody"}
	for _, listing := range []string{"sessions", "locks"} {
		root.expect(0, `"user":"www-data"`, listing, "--json")
		if output := otherUser.expect(0, "", listing, "--json"); strings.Contains(output, `"www-data"`) {
			t.Errorf("%s lists another user's session: %s", listing, output)
		}
	}
	otherUser.expect(77, "only root", "sessions", "--user", "www-data")
	handle := harness.SessionHandle("id")
	otherUser.expect(3, "false", "sessions", "release", handle, "--force")
	root.expect(0, "true", "sessions", "release", handle, "--force", "--user", "www-data")

	otherUser.expect(0, "1\n", "sessions", "end", "--label", "admin")
	otherUser.expect(0, "1\n", "sessions", "end", "--all", "--user", "nobody")
	daemon.Restart()
	expectCount(t, owner, "id", 2)
	expectRefusal(t, other, "id")
	expectCount(t, other, "other", 1, "label=admin")
	root.expect(0, "1\n", "sessions", "end", "--label", "admin", "--user", "54321")
	root.expect(0, "2\n", "sessions", "end", "--label", "admin")
}

func TestUsers_AliasesShareSessionsAcrossNodes(t *testing.T) {
	check.RequireRoot(t, "run pools as several users")
	t.Parallel()
	nodes := startAgents(t, "",
		"[session]\nuser_aliases = ['54321=www-data']",
		"[session]\nuser_aliases = ['*=www-data', 'nobody=nobody']")
	owner := startPool(t, extension, nodes[0], runAs("www-data"))
	expectCount(t, owner, "id", 1)
	expectCount(t, startPool(t, composer, nodes[1], runAs("54321")), "id", 2)
	expectCount(t, startPool(t, extension, nodes[2], runAs("54322")), "id", 3)
	unaliased := startPool(t, extension, nodes[2], runAs("nobody"))
	expectRefusal(t, unaliased, "id")
	expectCount(t, unaliased, "other", 1)
	for _, node := range nodes {
		otherUser := cli{t: t, daemon: node, user: "nobody"}
		if output := otherUser.expect(0, "nobody", "sessions"); strings.Contains(output, "www-data") {
			t.Errorf("another user's session is listed: %s", output)
		}
	}
	cli{t: t, daemon: nodes[1], user: "nobody"}.expect(0, "1\n", "sessions", "end", "--all")
	expectCount(t, owner, "id", 4)
}

func TestImportExport_PreserveNamespaces(t *testing.T) {
	check.RequireRoot(t, "run pools as several users")
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	root := cli{t: t, daemon: daemon}
	before := startPool(t, files, nil, runAs("nobody"))
	after := startPool(t, extension, daemon, runAs("nobody"))
	otherUser := startPool(t, extension, daemon, runAs("www-data"))
	link := harness.NewDir(t) + "/link"
	harness.Must(t, os.Symlink(newSharedDir(t), link))
	nested := harness.NewDir(t)
	harness.Must(t, os.Rename(newSharedDir(t), nested+"/i"))
	paths := []string{link, "1;0600;" + nested + "/"}
	nobody, err := user.Lookup("nobody")
	harness.Must(t, err)
	for _, path := range paths {
		expectCount(t, before, "id", 1, savePath(path))
		root.expect(0, "1 copied", "import", "--once", "--user", "nobody", path)
		expectCount(t, after, "id", 2, savePath(path))
		expectCount(t, otherUser, "other", 1, savePath(path))
		root.expect(0, "\n  1 copied", "export", "--user", nobody.Uid, path)
		expectCount(t, before, "id", 3, savePath(path))
	}
	root.expect(1, "different namespaces", "import", "--once", paths[0], paths[1])
	root.expect(0, "1 copied", "import", "--once", "--user", "nobody", "--save-path", "", link)
	expectCount(t, after, "id", 4)

	target := newSharedDir(t)
	root.expect(0, "\n  1 copied", "export", "--user", "nobody", "--owner", "www-data",
		"--save-path", link, target)
	expectCount(t, before, "other", 2, savePath(target))
}

func TestImport_HoldsOnlyItsNamespace(t *testing.T) {
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	conn := daemon.Dial("s")
	for _, prefix := range []string{"/srv/a", "/srv/b"} {
		conn.MustCall("session.exists", "id", "id", "prefix", prefix)
		daemon.Dial("s").MustCall("session.hold", "prefix", prefix)
		conn.MustFail(client.Unavailable, "starting", "session.exists", "id", "id", "prefix", prefix)
	}
	conn.MustCall("hello", "version", client.ProtocolVersion, "user", "someone-else")
	conn.MustCall("session.exists", "id", "id", "prefix", "/srv/a")
}
