package shell

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// lock is an entry in the output of locks --json.
type lock struct {
	Kind    string
	Name    string
	Bucket  string
	Waiters int
	Holders []struct {
		PID    int
		Script string
		Fence  uint64
		HeldMs int64 `json:"held_ms"`
		Token  string
	}
}

func (h *shell) locks() (list []lock) {
	h.t.Helper()
	r := h.run("locks", "--json")
	if err := json.Unmarshal([]byte(r.out), &list); r.code != 0 || err != nil {
		h.t.Fatalf("locks --json: %s: %v", r, err)
	}
	return list
}

// connections returns the daemon's number of connections, including the one for this question.
func (h *shell) connections() float64 {
	h.t.Helper()
	var status map[string]any
	r := h.run("status", "--json")
	if err := json.Unmarshal([]byte(r.out), &status); err != nil {
		h.t.Fatalf("status --json: %s: %v", r, err)
	}
	n, _ := status["connections"].(float64)
	return n
}

// visit opens a session. With commit it also writes the session. Without commit the connection
// keeps the lock until the test ends.
func (h *shell) visit(id, prefix string, commit bool) {
	h.t.Helper()
	c := h.Dial("s")
	named := []any{"id", id, "prefix", prefix, "token", "t-" + id}
	opened := c.Ask("session.open", append(named, "script", "/srv/www/cart.php")...)
	if commit {
		c.Ask("session.commit", append(named, "fence", harness.Field(h.t, opened, "fence"),
			"data", "cart|i:1;", "ttl_ms", 1_430_000, "release", true)...)
	}
}

const (
	alice = "3f9ac1d2e4b5a6978812ffeeddccbbaa"
	bob   = "3f9ac1ffffffffffffffffffffffffff"
	carol = "c0ffee00112233445566778899aabbcc"
)

func handleOf(id string) string { return harness.SessionHandle(id) }

func TestSessionsHandle_AcceptsCookieValues(t *testing.T) {
	h := open(t)
	h.expect(0, handleOf("a,b")+"\n", "sessions", "handle", "a%2Cb")
	h.expect(0, `{"handle":"`+handleOf(alice)+`"}`+"\n", "sessions", "handle", alice, "--json")
	h.expect(2, "", "sessions", "handle", "PHPSESSID="+alice)
}

func TestLocksShowWhoHoldsWhat(t *testing.T) {
	h := open(t)
	s, _ := h.holdLock("nightly", "--bucket", "jobs")
	h.visit(alice, "shop", false)
	table := h.run("locks")
	for _, want := range []string{"KIND ", "nightly ", "jobs ", "session ", handleOf(alice), "shop ", "/srv/www/cart.php "} {
		if !strings.Contains(table.out, want) {
			t.Errorf("the table lacks %q:\n%s", want, table.out)
		}
	}
	if strings.Contains(table.out, alice) || strings.Contains(h.run("locks", "--json").out, alice) {
		t.Error("a list shows a whole session id")
	}
	for _, l := range h.locks() {
		switch {
		case len(l.Holders) != 1 || l.Holders[0].Fence == 0 || l.Holders[0].Token != "":
			t.Errorf("%v: want one holder with a fence and no token", l)
		case l.Kind == "lock" && (l.Name != "nightly" || l.Holders[0].PID != s.cmd.Process.Pid):
			t.Errorf("%v: want lock nightly of process %d", l, s.cmd.Process.Pid)
		case l.Kind == "session" && (l.Name != handleOf(alice) || l.Bucket != "shop"):
			t.Errorf("%v: want alice's session under the prefix shop", l)
		}
	}
	r := h.run("locks", "--limit", "1")
	if strings.Count(r.out, "\n") != 2 || !strings.Contains(r.err, "first 1") {
		t.Errorf("--limit 1: %s", r)
	}
}

// Names come from scripts, so they must not be able to send control codes to the operator's
// terminal.
func TestNamesCannotSteerTheTerminal(t *testing.T) {
	h := open(t)
	h.holdLock("\x1b[2Jnice\nline")
	r := h.run("locks")
	if strings.Contains(r.out, "\x1b") || !strings.Contains(r.out, `"\x1b[2Jnice\nline"`) {
		t.Fatal(r)
	}
}

func TestWatchShowsTheLocksAgainAndAgain(t *testing.T) {
	h := open(t)
	s := h.begin("locks", "--watch", "--json", "--interval", "10ms")
	s.expect("[]")
	h.holdLock("l")
	eventually(t, "the lock is shown", func() (bool, string) {
		line := s.line()
		return strings.Contains(line, `"name":"l"`), line
	})
	s.signal(syscall.SIGINT)
	s.code()
	if sig := s.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(); sig != syscall.SIGINT {
		t.Fatalf("it ended by %v, want the interrupt", sig)
	}
}

func TestReleaseByForce(t *testing.T) {
	h := open(t)
	h.expect(3, "false\n", "locks", "release", "l", "--force")
	// This lock is detached.
	h.Ask("lock.acquire", "name", "l", "token", "t")
	h.expect(2, "", "locks", "release", "l")
	h.expect(75, "", "lock", "run", "l", "--", "true")
	h.expect(0, `{"released":true}`+"\n", "locks", "release", "l", "--force", "--json")
	h.expect(0, "", "lock", "run", "l", "--", "true")
	if !strings.Contains(h.Log(), "lock released by force") {
		t.Error("the daemon's log does not tell")
	}
}

func (h *shell) sessions(args ...string) (ids []string) {
	h.t.Helper()
	var list []struct {
		Handle, Prefix string
		Size           int
		Locked         bool
	}
	r := h.run(append([]string{"sessions", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(r.out), &list); r.code != 0 || err != nil {
		h.t.Fatalf("sessions --json %v: %s: %v", args, r, err)
	}
	for _, s := range list {
		if s.Size != len("cart|i:1;") {
			h.t.Errorf("session %s has %d bytes", s.Handle, s.Size)
		}
		ids = append(ids, s.Handle)
	}
	return ids
}

func TestSessionsAreShownWithoutTheirIDs(t *testing.T) {
	h := open(t)
	for _, id := range []string{alice, bob, carol} {
		h.visit(id, "", true)
	}
	for _, c := range []struct {
		id   []string
		want int
	}{
		{nil, 3},
		{[]string{"--handle", handleOf(alice)}, 1},
		{[]string{"--handle", alice[:16]}, 0},
		{[]string{"--limit", "2"}, 2},
	} {
		if ids := h.sessions(c.id...); len(ids) != c.want {
			t.Errorf("sessions %v lists %v, want %d of them", c.id, ids, c.want)
		}
	}
	r := h.run("sessions")
	for _, id := range []string{alice, bob, carol} {
		if strings.Contains(r.out, id[:6]) || !strings.Contains(r.out, handleOf(id)) {
			t.Errorf("%s: the list is\n%s", id, r.out)
		}
	}
}

func TestReleaseOfASessionByForce(t *testing.T) {
	h := open(t)
	for _, id := range []string{alice, bob, carol} {
		h.visit(id, "shop", false)
	}
	h.expect(2, "", "sessions", "release", handleOf(carol))
	h.expect(3, "false\n", "sessions", "release", handleOf(carol), "--force", "--prefix", "blog")
	h.expect(0, "true\n", "sessions", "release", handleOf(carol), "--force", "--prefix", "shop")
	h.expect(3, "false\n", "sessions", "release", handleOf(carol), "--force")
	h.expect(2, "", "sessions", "release", alice[:6], "--force")
	h.expect(3, "false\n", "sessions", "release", alice[:16], "--force")
	h.expect(0, "true\n", "sessions", "release", handleOf(alice), "--force")
	h.expect(0, "true\n", "sessions", "release", handleOf(bob), "--force")
	if locks := h.locks(); len(locks) != 0 {
		t.Fatalf("still held: %v", locks)
	}
	log := h.Log()
	// There is at most one line in ten seconds.
	if n := strings.Count(log, "lock released by force"); n < 1 || n > 2 {
		t.Errorf("the log has %d lines of 3 releases", n)
	}
	for _, id := range []string{alice, bob, carol} {
		if strings.Contains(log, id[:6]) {
			t.Errorf("the log shows part of the ID %s", id)
		}
	}
}

func TestSessionsAreEnded(t *testing.T) {
	h := open(t)
	for _, id := range []string{alice, bob, carol} {
		h.visit(id, "", true)
	}
	h.visit(carol, "shop", true)
	for _, wrong := range [][]string{nil, {handleOf(alice), "--all"}, {"--label", ""}, {"--label", "l", "--all"}} {
		h.expect(2, "", append([]string{"sessions", "end"}, wrong...)...)
	}
	h.expect(2, "", "sessions", "end", alice[:6])
	h.expect(0, "1\n", "sessions", "end", handleOf(alice))
	h.expect(3, "0\n", "sessions", "end", handleOf(alice))
	h.expect(0, "1\n", "sessions", "end", handleOf(bob))
	h.expect(0, `{"ended":1}`+"\n", "sessions", "end", "--prefix", "shop", "--json")
	h.expect(0, "1\n", "sessions", "end", "--all")
	if ids := h.sessions(); len(ids) != 0 {
		t.Errorf("left are %v", ids)
	}
}

func TestTabOffersWhatThereIs(t *testing.T) {
	h := open(t)
	h.expect(0, "true\n", "kv", "set", "page:front", "x")
	h.expect(0, "true\n", "kv", "set", "page:\nodd", "x")
	h.holdLock("nightly")
	h.holdLock("weekly", "--bucket", "jobs")
	h.visit(carol, "", false)
	const noFiles = ":4\n"
	for _, c := range []struct {
		typed []string
		want  string
	}{
		{[]string{"kv", "get", "page"}, "page:front\n" + noFiles},
		{[]string{"kv", "get", "page:front", ""}, noFiles},
		{[]string{"kv", "del", "page:front", "p"}, "page:front\n" + noFiles},
		{[]string{"lock", "run", "ni"}, "nightly\n" + noFiles},
		{[]string{"locks", "release", ""}, "nightly\n" + noFiles},
		{[]string{"locks", "release", "--bucket", "jobs", ""}, "weekly\n" + noFiles},
		{[]string{"sessions", "release", handleOf(carol)[:2]}, handleOf(carol) + "\n" + noFiles},
		{[]string{"sessions", "release", "x"}, noFiles},
	} {
		h.expect(0, c.want, append([]string{"__complete"}, c.typed...)...)
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if r := h.run("completion", shell); r.code != 0 || !strings.Contains(r.out, "coatcheck") {
			t.Errorf("completion %s: %s", shell, r)
		}
	}
	r := h.bash(fmt.Sprintf("source <(%s completion bash) && complete -p coatcheck", harness.Program))
	if !strings.Contains(r.out, "__start_coatcheck") {
		t.Errorf("bash does not take the completion: %s", r)
	}
}
