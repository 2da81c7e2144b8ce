package migrate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// hexCounter is the data "n|i:1;" as a query prints it.
const hexCounter = "6e7c693a313b"

func formatRow(session int) string {
	return fmt.Sprintf("%s\t%d\t%s\n", sessionID(session), time.Now().Add(time.Hour).Unix(), hexCounter)
}

// writeRows replaces a file atomically, because an import may be reading it.
func writeRows(t *testing.T, path string, rows ...string) {
	harness.Must(t, os.WriteFile(path+".new", []byte(strings.Join(rows, "")), 0o600))
	harness.Must(t, os.Rename(path+".new", path))
}

func TestImport_FailedCommandChangesNothing(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, "")
	dir := harness.NewDir(t)
	rows, script := filepath.Join(dir, "rows"), filepath.Join(dir, "script")
	runImport := func(t *testing.T, ending string) *harness.Process {
		writeRows(t, script, "cat "+rows+"\n", ending)
		return startCLI(t, d, "import", "--once", "--force", "--", "sh", script, "--password=secret")
	}
	writeRows(t, rows, formatRow(1))
	requireSuccess(t, runImport(t, ""), "1 copied")

	for _, tc := range []struct{ name, secondLine, ending, want string }{
		{name: "failure", ending: "exit 3", want: "the command failed: exit status 3"},
		{name: "hang", ending: "sleep 600", want: "the command printed no line for 5s"},
		{name: "hang after the output", ending: "exec sleep 600 >&-", want: "the command printed no line for 5s"},
		{name: "truncated", secondLine: strings.TrimSpace(formatRow(3)), want: "the output ends in the middle"},
		{name: "missing column", secondLine: sessionID(3) + "|" + hexCounter + "\n", want: "expected 3 columns, found 2"},
		{name: "swapped columns", secondLine: "1|" + sessionID(3) + "|" + hexCounter + "\n", want: "the second column"},
		{name: "milliseconds", secondLine: sessionID(3) + "|1800000000000|\n", want: "the second column"},
		{name: "null", secondLine: sessionID(3) + "|1|NULL\n", want: "the third column is not hexadecimal"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if strings.HasPrefix(tc.name, "hang") {
				check.Slow(t)
			}
			writeRows(t, rows, formatRow(2), tc.secondLine)
			importer := runImport(t, tc.ending)
			requireFailure(t, importer, "line 2: "+tc.want)
			for _, secret := range []string{sessionID(2), sessionID(3), hexCounter, "secret"} {
				if strings.Contains(importer.Log(), secret) {
					t.Errorf("the output contains %q:\n%s", secret, importer.Log())
				}
			}
			if !isStored(d, sessionID(1)) || isStored(d, sessionID(2)) {
				t.Error("the failed pass removed or copied a session")
			}
		})
	}
}

func TestImport_TellsCommandsApartByTheirArguments(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, "")
	dir := harness.NewDir(t)
	importRow := func(database string, session int) {
		writeRows(t, filepath.Join(dir, database), formatRow(session))
		requireSuccess(t, startCLI(t, d, "import", "--once", "--", "cat", filepath.Join(dir, database)), "1 copied")
	}
	importRow("first", 1)
	importRow("second", 2)
	importRow("second", 3)
	for session, want := range map[int]bool{1: true, 2: false, 3: true} {
		if got := isStored(d, sessionID(session)); got != want {
			t.Errorf("session %d: stored = %v, want %v", session, got, want)
		}
	}
}

// Without strict mode, a visitor chooses the ID in the table.
func TestImport_CountsIDWithSeparatorAsInvalid(t *testing.T) {
	t.Parallel()
	rows := filepath.Join(harness.NewDir(t), "rows")
	writeRows(t, rows, "a|"+strings.ReplaceAll(formatRow(1), "\t", "|"), formatRow(2))
	importer := startCLI(t, harness.StartDaemon(t, ""), "import", "--once", "--force", "--", "cat", rows)
	requireSuccess(t, importer, "1 copied\n  1 LOST")
}

func TestImport_RejectsRedisReplica(t *testing.T) {
	t.Parallel()
	source, address := startRedis(t)
	harness.Must(t, source.Set(t.Context(), "SHOP:"+sessionID(1), "n|i:1;", time.Hour).Err())
	harness.Must(t, source.Do(t.Context(), "REPLICAOF", "127.0.0.1", "1").Err())
	requireFailure(t, startCLI(t, harness.StartDaemon(t, ""), "import", "--once", address), "is a replica")
}

// An application that changes session.gc_maxlifetime, as for "remember me", can shorten a TTL.
func TestImport_CopiesWriteThatShortensTTL(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, "")
	source, address := startRedis(t)
	key := "SHOP:" + sessionID(1)
	harness.Must(t, source.Set(t.Context(), key, "n|i:1;", 24*time.Hour).Err())
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "1 copied")
	harness.Must(t, source.Set(t.Context(), key, "n|i:2;", time.Hour).Err())
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "1 copied")

	// Between different servers, the later expiry still decides.
	stale, staleAddress := startRedis(t)
	harness.Must(t, stale.Set(t.Context(), key, "n|i:0;", 10*time.Minute).Err())
	for range 2 {
		requireSuccess(t, startCLI(t, d, "import", "--once", staleAddress), "1 skipped: newer")
		requireSuccess(t, startCLI(t, d, "import", "--once", address, staleAddress), "1 skipped: newer")
	}

	// A write that was copied once does not win again over a later write on another server.
	harness.Must(t, stale.Set(t.Context(), key, "n|i:3;", 2*time.Hour).Err())
	requireSuccess(t, startCLI(t, d, "import", "--once", staleAddress), "1 copied")
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "1 skipped: newer")
}

func TestImport_PropagatesLogoutAfterKilledPass(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	d := harness.StartDaemon(t, "")
	path := filepath.Join(harness.NewDir(t), "rows")
	rows := make([]string, 100_000) // so that the pass is still running when its first session arrives
	for session := range rows {
		rows[session] = formatRow(session)
	}
	writeRows(t, path, rows...)
	importer := startCLI(t, d, "import", "--once", "--", "cat", path)
	countSessions := func() int { return len(d.MustCall("server.sessions").([]any)) }
	check.Eventually(t, "a session is copied", func() bool { return countSessions() > 0 })
	importer.Kill()
	if strings.Contains(importer.Log(), "copied") {
		t.Fatalf("the pass ended before it was killed:\n%s", importer.Log())
	}

	writeRows(t, path, formatRow(len(rows)))
	requireSuccess(t, startCLI(t, d, "import", "--once", "--", "cat", path), "1 copied")
	if n := countSessions(); n != 1 {
		t.Errorf("%d sessions remain, want only the source's one", n)
	}
}

func TestImport_RetriesFinalPass(t *testing.T) {
	cluster := startCluster(t)
	rows := filepath.Join(harness.NewDir(t), "rows")
	writeRows(t, rows, formatRow(1), formatRow(2))
	host := startWebHost(t, cluster, "--", "cat", rows)
	harness.Must(t, os.Remove(rows))
	expectLoggedOut := host.sendFirstRequest(t, 2)
	host.importer.AwaitOutput(t, "switched.\ncat: ")
	writeRows(t, rows, formatRow(1))
	expectLoggedOut(1)
	requireSuccess(t, host.importer, "1 removed")
}

func TestImport_SurvivesFailedPassButReportsFailedFinalPass(t *testing.T) {
	cluster := startCluster(t)
	rows := filepath.Join(harness.NewDir(t), "rows")
	writeRows(t, rows, formatRow(1))
	host := startWebHost(t, cluster, "--", "cat", rows)
	harness.Must(t, os.Remove(rows))
	host.importer.AwaitOutput(t, "Warning: copy sessions")
	host.sendFirstRequest(t, 1)(2)
	requireIncompleteCutover(t, host.importer, "line 1: the command failed")
}

func TestImportExport_RedisCluster(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const sessions, keyPrefix = 20, "PHPREDIS_CLUSTER_SESSION:"
	seed, sockets := harness.StartRedisCluster(t)
	phpredis := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Extensions: true, Workers: 1, Ini: []string{
		"session.save_handler=rediscluster", `session.save_path="seed[]=` + seed + `"`,
		"auto_prepend_file=" + harness.Scripts + "/prepend.php",
	}})
	d, url := startDaemon(t)
	expectCounters := func(url string, from, want int) {
		t.Helper()
		for i := from; i < sessions; i++ {
			if n, err := (&site{url: url}).increment(sessionID(i)); n != want {
				t.Fatalf("session %d: counter = %d, want %d: %v", i, n, want, err)
			}
		}
	}
	expectCounters(phpredis.Web.URL, 0, 1)
	address := "tcp://" + seed + "?prefix=" + keyPrefix
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "20 copied")
	phpredis.Get(sessionID(0), "destroy.php").MustBeOK(t)
	requireSuccess(t, startCLI(t, d, "import", "--once", address), "1 removed")
	expectCounters(url, 1, 2)
	requireSuccess(t, startCLI(t, d, "export", address), "19 copied")
	expectCounters(phpredis.Web.URL, 1, 3)

	target := harness.DialRedis(t, sockets[1]).Do("CLUSTER", "MYID").Text
	harness.DialRedis(t, sockets[0]).Do("CLUSTER", "SETSLOT", "0", "MIGRATING", target)
	requireFailure(t, startCLI(t, d, "import", "--once", address), "resharding")
}

// Without strict mode, phpredis stores a session under whatever the cookie contains.
func TestImport_SkipsMalformedCookiesButRejectsWrongPrefix(t *testing.T) {
	t.Parallel()
	source, address := startRedis(t)
	storeKeys := func(keys ...string) {
		for _, key := range keys {
			harness.Must(t, source.Set(t.Context(), key, "n|i:1;", time.Hour).Err())
		}
	}
	storeKeys("SHOP:"+sessionID(1), "SHOP:../../etc/passwd", "SHOP:${jndi:ldap://x}", "SHOP:"+strings.Repeat("A", 300))
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	shortPrefix := strings.TrimSuffix(address, ":")
	requireFailure(t, startCLI(t, d, "import", "--dry-run", shortPrefix), "check the prefix")
	storeKeys("SHOPPERS", "SHOPS") // valid IDs after the short prefix
	requireFailure(t, startCLI(t, d, "import", "--dry-run", shortPrefix), "check the prefix")
	requireSuccess(t, startCLI(t, d, "import", "--dry-run", address), "3 skipped: malformed")

	host := newWebHost(t, d, address)
	storeKeys("SHOP:like_a_prefix:" + sessionID(2))
	host.sendFirstRequest(t, 1)(2)
	requireSuccess(t, host.importer, "4 skipped: malformed")
}
