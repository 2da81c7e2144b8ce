package tenants

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// callUserSessions returns a command-line script that prints the result of a method of UserSessions.
func callUserSessions(savePath, prefix, label, method string) string {
	return fmt.Sprintf(`require 'tests/compat/packages/bootstrap.php'; session_save_path(%q); ini_set('coatcheck.prefix', %q);
		echo 'result ', json_encode(Coatcheck\Client\UserSessions::fromExtension(%q)->%s());`, savePath, prefix, label, method)
}

func dialAs(d *harness.Daemon, uid int) *harness.Client {
	c := d.Dial("s")
	c.MustCall("hello", "version", 1, "user", fmt.Sprint(uid))
	return c
}

func TestLogoutEverywhere_FailsIfTheSessionsAreOutOfReach(t *testing.T) {
	d := startSiteDaemon(t, "", "")
	harness.CopyPackages(t, d.Dir)
	dialAs(d, shopUID).MustCall("session.commit", "id", "phone", "prefix", "/srv/a//shop", "data", "x", "label", "42", "ttl_ms", 600_000)

	for _, c := range []struct {
		uid                                   uint32
		savePath, prefix, label, method, want string
	}{
		{deployUID, "/srv/a", "shop", "42", "endAll", "not_owner: "},
		{deployUID, "/srv/a", "shop", "7", "endAll", "not_owner: "}, // reveals nothing about the label
		{deployUID, "/srv/a", "shop", "42", "list", "not_owner: "},
		{deployUID, "", "", "42", "endOthers", "not_owner: "},
		{deployUID, "/srv/b", "", "42", "endAll", "result 0"},
		{shopUID, "", "", "42", "endAll", "wrong_namespace: "},
		{shopUID, "/srv/a", "", "42", "list", "wrong_namespace: "},
		{0, "", "shop", "42", "endAll", "wrong_namespace: "},
		{shopUID, "", "", "7", "endAll", "result 0"},
		{shopUID, "/srv/b", "", "42", "endAll", "result 0"},
	} {
		expectOutputAs(t, d, c.uid, callUserSessions(c.savePath, c.prefix, c.label, c.method), c.want)
	}
	for want, args := range map[string]string{
		"another Unix user":     fmt.Sprint("end --label 42 --user ", deployUID),
		"session.user_aliases":  fmt.Sprint("--label 42 --user ", deployUID),
		"session.save_path and": "end --label 42 --save-path /srv/a",
	} {
		out, err := exec.Command(harness.Binary, strings.Fields("sessions "+args+" --socket "+d.Socket())...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("sessions %s: %q, %v; want an error with %q", args, out, err, want)
		}
	}

	// A site beside it in the namespace is not refused, even if it has just ended its last session.
	dialAs(d, blogUID).MustCall("session.commit", "id", "tv", "prefix", "/srv/a//shop", "data", "x", "label", "42", "ttl_ms", 600_000)
	for _, want := range []string{"result 1", "result 0"} {
		expectOutputAs(t, d, blogUID, callUserSessions("/srv/a", "shop", "42", "endAll"), want)
	}
	expectOutputAs(t, d, shopUID, callUserSessions("/srv/a", "shop", "42", "endAll"), "result 1")
}

func TestLogoutEverywhere_EndsIdleImportedSessions(t *testing.T) {
	d := harness.StartDaemon(t, "data = 'DIR/data'\n")
	c := d.Dial("s")
	for id, data := range map[string]string{"phone": "u|i:42;", "laptop": `n|i:1;u|s:2:"42";`, "other": "u|i:7;friend|i:42;"} {
		c.MustCall("session.import", "id", id, "data", data, "ttl_ms", 86_400_000)
	}
	d.Restart()
	out, err := exec.Command(harness.Binary, "sessions", "end", "--label", "42", "--label-key", "u", "--socket", d.Socket()).CombinedOutput()
	if err != nil || string(out) != "2\n" {
		t.Fatalf("sessions end: %q, %v; want 2", out, err)
	}
	d.Restart()
	for id, want := range map[string]bool{"phone": false, "laptop": false, "other": true} {
		opened := d.MustCall("session.open", "id", id, "token", "t")
		if harness.Field(t, opened, "found") != want || (harness.Field(t, opened, "ended") == true) == want {
			t.Errorf("session %s: %v", id, opened)
		}
	}
}

// An empty label must survive every hop of a cluster, because it differs from an unknown one.
func TestSlowHolder_GivesWayToLoginInEncryptedSession(t *testing.T) {
	d := harness.StartDaemon(t, "")
	holder := d.Dial("s")
	opened := holder.MustCall("session.open", "id", "a", "token", "t")
	d.MustCall("session.commit", "id", "a", "data", "\x01", "label", "alice", "ttl_ms", 600_000)
	holder.MustFail("refused", "conflict", "session.commit", "id", "a", "token", "t", "fencing_token", harness.Field(t, opened, "fencing_token"),
		"data", "\x02", "label", "", "ttl_ms", 600_000, "on_conflict", "merge", "base", "", "format", "php", "base_label", harness.Field(t, opened, "label"))
}

func TestLockTimeout_LogoutWinsAgainstHolderThatSavedFirst(t *testing.T) {
	d := harness.StartDaemon(t, "")
	const base = "user|i:7;views|i:1;"
	d.MustCall("session.commit", "id", "a", "data", base, "label", "7", "ttl_ms", 600_000)
	read := d.MustCall("session.open", "id", "a", "token", "t")
	d.MustCall("session.commit", "id", "a", "token", "t", "fencing_token", harness.Field(t, read, "fencing_token"),
		"data", "user|i:7;views|i:2;", "label", "7", "ttl_ms", 600_000)
	waiter := []any{
		"id", "a", "revision", harness.Field(t, read, "revision"), "ttl_ms", 600_000, "on_conflict", "merge_after_timeout",
		"base", base, "format", "php", "base_label", "7", "label_key", "user",
	}
	d.Dial("s").MustFail("refused", "conflict", "session.commit", append(waiter, "data", base+"cart|i:1;", "label", "7")...)
	d.MustCall("session.commit", append(waiter, "data", "views|i:1;", "label", "")...)
	if data := harness.Field(t, d.MustCall("session.open", "id", "a", "token", "t"), "data"); fmt.Sprintf("%s", data) != "views|i:1;" {
		t.Errorf("the session is %q, want the logout's", data)
	}
}
