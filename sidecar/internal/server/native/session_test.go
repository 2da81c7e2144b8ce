package native

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// login stores a session with a label.
func (cli *testClient) login(prefix, id, label string) {
	cli.t.Helper()
	cli.mustCall("session.commit", "id", id, "prefix", prefix, "data", "x", "ttl_ms", 60_000, "label", label)
}

func handleOf(id string) string { return string(command.HandleOf(id)) }

// handles returns the handles of the sessions that match params.
func (cli *testClient) handles(params ...any) map[string]bool {
	cli.t.Helper()
	handles := map[string]bool{}
	for _, row := range cli.mustCall("server.sessions", params...).([]any) {
		handles[row.(map[string]any)["handle"].(string)] = true
	}
	return handles
}

func TestSessionEnd_ByLabel(t *testing.T) {
	cli := startServer(t, nil).connect()
	cli.login("", "aaaaaa-phone", "user:42")
	cli.login("", "bbbbbb-laptop", "user:42")
	cli.login("shop", "cccccc-shop", "user:42")
	cli.login("", "dddddd-other", "user:4")
	if got := cli.handles("label", "user:42"); len(got) != 3 || !got[handleOf("aaaaaa-phone")] {
		t.Errorf("user 42 has the sessions %v", got)
	}
	o := cli.mustCall("session.open", "id", "aaaaaa-phone", "token", "t").(map[string]any)
	if n := cli.mustCall("session.end", "label", "user:42", "prefix", "shop"); formatResult(n) != "1" {
		t.Errorf("ended %v sessions with prefix shop, want 1", n)
	}
	if n := cli.mustCall("session.end", "label", "user:42", "except", "bbbbbb-laptop"); formatResult(n) != "1" {
		t.Errorf("%v other sessions were ended", n)
	}
	cli.mustFail(wire.Refused, "destroyed", "session.commit", "id", "aaaaaa-phone", "token", "t", "fencing_token", o["fencing_token"], "data", "late", "ttl_ms", 60_000)
	if got := cli.handles(); len(got) != 2 || !got[handleOf("bbbbbb-laptop")] || !got[handleOf("dddddd-other")] {
		t.Errorf("unexpected remaining sessions: %v", got)
	}
}

func TestSessionEnd_DistinguishesLongLabels(t *testing.T) {
	cli := startServer(t, nil).connect()
	long := strings.Repeat("x", 100_000)
	cli.login("", "a", long+"a")
	cli.login("", "b", long+"b")
	cli.mustCall("session.end", "label", long+"a")
	if got := cli.handles(); len(got) != 1 || !got[handleOf("b")] {
		t.Errorf("unexpected remaining sessions: %v", got)
	}
}

func TestSessionEnd_ByHandleIDOrAll(t *testing.T) {
	cli := startServer(t, nil).connect()
	const n = 1500
	for i := range n {
		cli.login("", fmt.Sprintf("%06d-long-id", i), "")
	}
	cli.login("shop", "abcdef-long-id", "")
	if got := cli.mustCall("session.end", "handle", handleOf("000001-long-id")); formatResult(got) != "1" {
		t.Errorf("ended %v sessions by handle, want 1", got)
	}
	for id, want := range map[string]string{"000004": "0", "000002-long-id": "1", "000003-long": "0", "nobody": "0"} {
		if got := formatResult(cli.mustCall("session.end", "id", id)); got != want {
			t.Errorf("%s ended %s sessions, want %s", id, got, want)
		}
	}
	if got := cli.mustCall("session.end", "all", true, "prefix", ""); formatResult(got) != fmt.Sprint(n-2) {
		t.Errorf("ended %v sessions, want %d", got, n-2)
	}
	if got := cli.mustCall("session.end", "all", true); formatResult(got) != "1" || len(cli.handles()) != 0 {
		t.Errorf("%v sessions were ended, %v are left", got, cli.handles())
	}
}

// A script that fails to identify the user sends null, which must not match every session.
func TestSessionEnd_RejectsEmptyFilter(t *testing.T) {
	cli := startServer(t, nil).connect()
	cli.login("", "abc", "user:42")
	for _, params := range [][]any{nil, {"label", nil}, {"label", ""}, {"id", ""}, {"prefix", ""}, {"all", false}, {"handle", ""}, {"handle", handleOf("abc"), "label", ""}, {"all", true, "label", "user:42"}} {
		cli.mustFail(wire.Protocol, "", "session.end", params...)
	}
	if len(cli.handles()) != 1 {
		t.Error("the session was ended")
	}
}

// Other clients get a retryable error until the importer disconnects. Sessions that are already
// open can still be committed.
func TestSessionHold_BlocksOtherClients(t *testing.T) {
	srv := startServer(t, nil)
	inFlight := srv.connect()
	importer := srv.connect()
	other := srv.connect()
	fencingToken := field(t, inFlight.mustCall("session.open", "id", "early", "token", "t"), "fencing_token")
	if n := importer.mustCall("session.hold"); n != int64(0) {
		t.Errorf("unexpected count of rejected requests: %v", n)
	}
	other.mustFail("unavailable", "starting", "session.open", "id", "abc", "token", "t")
	other.mustFail("unavailable", "starting", "session.exists", "id", "abc")
	other.mustFail("refused", "busy", "session.hold")
	inFlight.mustCall("session.commit", "id", "early", "token", "t", "fencing_token", fencingToken, "data", "x", "ttl_ms", 1000, "release", true)
	importer.mustCall("session.open", "id", "abc", "token", "t")
	other.mustCall("session.exists", "id", "abc", "prefix", "another site")
	if n := importer.mustCall("session.hold"); n != int64(2) {
		t.Errorf("unexpected count of rejected requests: %v", n)
	}
	importer.Close()
	check.Eventually(t, "the hold is released", func() bool {
		_, err := other.Call(t.Context(), "session.exists", p("id", "abc"))
		return err == nil
	})
	other.mustCall("session.exists", "id", "abc")
}

// With files, the waiters of an unlinked session take its lock in turn and see each other's writes.
func TestSessionDestroy_WaitersShareCopyInFIFOOrder(t *testing.T) {
	const waiterCount = 5
	srv := startServer(t, nil)
	holder := srv.connect()
	holder.login("", "id", "42")
	holder.mustCall("session.open", "id", "id", "token", "holder")
	var waiters []*rawConn
	for i := range waiterCount {
		waiter := srv.dialWithHello()
		waiter.send(wire.AppendRequest(nil, 2, "session.open", p("id", "id", "token", fmt.Sprint(i), "wait_ms", 60_000)))
		check.Eventually(t, "the request waits", func() bool { return srv.locker.Waiting() == i+1 })
		waiters = append(waiters, waiter)
	}
	holder.mustCall("session.destroy", "id", "id", "token", "holder")
	if later := holder.mustCall("session.open", "id", "id", "token", "later", "wait_ms", 60_000); field(t, later, "found") != false {
		t.Errorf("a later arrival got %v", later)
	}
	want := "x"
	for i, waiter := range waiters {
		opened := waiter.expect(2)
		if got := formatResult(field(t, opened, "data")); got != want {
			t.Fatalf("waiter %d read %q, want %q", i, got, want)
		}
		params := p("id", "id", "token", fmt.Sprint(i), "copy", field(t, opened, "copy"))
		method := "session.destroy"
		if i != 2 {
			want += fmt.Sprint(i)
			method = "session.commit"
			params = append(params, p("fencing_token", field(t, opened, "fencing_token"), "data", want, "ttl_ms", 60_000, "release", true)...)
		}
		waiter.send(wire.AppendRequest(nil, 3, method, params))
		waiter.expect(3)
	}
	if holder.mustCall("session.exists", "id", "id") != false || srv.locker.Held() != 1 {
		t.Errorf("want no session and only the later arrival's lock; %d locks are held", srv.locker.Held())
	}
}

// enqueueOpen sends a session.open with request ID 2, and returns once it waits.
func (srv *testServer) enqueueOpen(params ...any) *rawConn {
	waiting := srv.locker.Waiting()
	waiter := srv.dialWithHello()
	waiter.send(wire.AppendRequest(nil, 2, "session.open", p(append(params, "id", "id", "wait_ms", 60_000)...)))
	check.Eventually(srv.t, "the request waits", func() bool { return srv.locker.Waiting() == waiting+1 })
	return waiter
}

func TestSessionOpen_ReadOnlyWaitsItsTurn(t *testing.T) {
	srv := startServer(t, nil)
	cli := srv.connect()
	commit := func(token string, opened any) {
		cli.mustCall("session.commit", "id", "id", "token", token, "fencing_token", field(t, opened, "fencing_token"),
			"data", token, "ttl_ms", 60_000, "release", true)
	}
	expectRead := func(reader *rawConn, want string) {
		t.Helper()
		if got := reader.expect(2); formatResult(field(t, got, "data")) != want || field(t, got, "locked") != false {
			t.Errorf("got %v, want %q without the lock", got, want)
		}
	}
	first := cli.mustCall("session.open", "id", "id", "token", "first")
	early := srv.enqueueOpen("read_only", true)
	writer := srv.enqueueOpen("token", "second")
	late := srv.enqueueOpen("read_only", true)

	cli.mustFail(wire.Busy, "wait_timeout", "session.open", "id", "id", "read_only", true, "wait_ms", 1)
	cli.mustFail(wire.Protocol, "", "session.open", "id", "id", "read_only", true, "token", "t")
	if got := cli.mustCall("session.open", "id", "id", "read_only", true, "policy", "unlocked"); field(t, got, "timed_out") != true {
		t.Errorf("a read that did not get its turn returned %v", got)
	}

	commit("first", first)
	expectRead(early, "first")
	commit("second", writer.expect(2))
	expectRead(late, "second")
	if held := srv.locker.Held(); held != 0 {
		t.Errorf("%d locks are held", held)
	}
}

func TestSessionOpen_ReadOnlyWaiterReadsCopy(t *testing.T) {
	srv := startServer(t, nil)
	holder := srv.connect()
	holder.login("", "id", "42")
	holder.mustCall("session.open", "id", "id", "token", "holder")
	reader := srv.enqueueOpen("read_only", true)
	holder.mustCall("session.destroy", "id", "id", "token", "holder")
	if got := reader.expect(2); formatResult(field(t, got, "data")) != "x" {
		t.Errorf("the waiter read %v", got)
	}
	if got := holder.mustCall("session.open", "id", "id", "read_only", true); field(t, got, "found") != false {
		t.Errorf("a later arrival read %v", got)
	}
}

func TestSessionCommit_Merge(t *testing.T) {
	srv := startServer(t, nil)
	cli := srv.connect()
	first := cli.mustCall("session.open", "id", "abc")
	second := cli.mustCall("session.open", "id", "abc")
	commit := func(open any, more ...any) any {
		return cli.mustCall("session.commit", append([]any{"id", "abc", "fencing_token", field(t, open, "fencing_token"), "ttl_ms", 60_000, "on_conflict", "merge"}, more...)...)
	}
	expect := func(name string, response any, stored bool) {
		t.Helper()
		if m := response.(map[string]any); m["stored"] != stored {
			t.Errorf("%s: %v", name, m)
		}
	}
	expect("the first commit", commit(first, "data", "n|i:1;a|i:1;"), true)
	expect("concurrent commit without a merge base", commit(second, "data", "n|i:2;b|i:1;"), false)
	expect("concurrent commit with a merge base", commit(second, "data", "n|i:2;b|i:1;", "base", "", "format", "php", "merge_keys", "n,b"), true)
	if data := field(t, cli.mustCall("session.open", "id", "abc"), "data"); string(data.([]byte)) != "n|i:2;a|i:1;b|i:1;" {
		t.Errorf("merged session = %s", data)
	}
	if log := srv.log.String(); !strings.Contains(log, "keys=[n]") || strings.Contains(log, "i:2") {
		t.Errorf("want the conflicting key in the log, but not its value:\n%s", log)
	}
}
