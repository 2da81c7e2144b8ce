package php

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tests/check"
)

// login stores a session with a label.
func (v *visitor) login(prefix, id, label string) {
	v.t.Helper()
	v.ask("session.commit", "id", id, "prefix", prefix, "data", "x", "ttl_ms", 60_000, "label", label)
}

func handleOf(id string) string { return string(command.HandleOf(id)) }

// handles returns the handles of a list of sessions.
func (v *visitor) handles(params ...any) map[string]bool {
	v.t.Helper()
	handles := map[string]bool{}
	for _, row := range v.ask("server.sessions", params...).([]any) {
		handles[row.(map[string]any)["handle"].(string)] = true
	}
	return handles
}

func TestAUserIsLoggedOutEverywhere(t *testing.T) {
	v := open(t, nil).visit()
	v.login("", "aaaaaa-phone", "user:42")
	v.login("", "bbbbbb-laptop", "user:42")
	v.login("shop", "cccccc-shop", "user:42")
	v.login("", "dddddd-other", "user:4")
	if got := v.handles("label", "user:42"); len(got) != 3 || !got[handleOf("aaaaaa-phone")] {
		t.Errorf("user 42 has the sessions %v", got)
	}
	o := v.ask("session.open", "id", "aaaaaa-phone", "token", "t").(map[string]any)
	if o["label"] != "user:42" {
		t.Errorf("an opened session has the label %v", o["label"])
	}
	if n := v.ask("session.end", "label", "user:42", "prefix", "shop"); show(n) != "1" {
		t.Errorf("%v sessions of the shop were ended", n)
	}
	if n := v.ask("session.end", "label", "user:42", "except", "bbbbbb-laptop"); show(n) != "1" {
		t.Errorf("%v other sessions were ended", n)
	}
	v.fails(wire.Refused, "destroyed", "session.commit", "id", "aaaaaa-phone", "token", "t", "fence", o["fence"], "data", "late", "ttl_ms", 60_000)
	if got := v.handles(); len(got) != 2 || !got[handleOf("bbbbbb-laptop")] || !got[handleOf("dddddd-other")] {
		t.Errorf("left are %v", got)
	}
}

func TestOneOrAllSessionsAreEnded(t *testing.T) {
	v := open(t, nil).visit()
	const n = 1500
	for i := range n {
		v.login("", fmt.Sprintf("%06d-long-id", i), "")
	}
	v.login("shop", "abcdef-long-id", "")
	if got := v.ask("session.end", "handle", handleOf("000001-long-id")); show(got) != "1" {
		t.Errorf("a handle ended %v sessions", got)
	}
	for id, want := range map[string]string{"000004": "0", "000002-long-id": "1", "000003-long": "0", "nobody": "0"} {
		if got := show(v.ask("session.end", "id", id)); got != want {
			t.Errorf("%s ended %s sessions, want %s", id, got, want)
		}
	}
	if got := v.ask("session.end", "all", true, "prefix", ""); show(got) != fmt.Sprint(n-2) {
		t.Errorf("%v sessions of %d were ended", got, n-2)
	}
	if got := v.ask("session.end", "all", true); show(got) != "1" || len(v.handles()) != 0 {
		t.Errorf("%v sessions were ended, %v are left", got, v.handles())
	}
}

// TestAMissingValueEndsNothing: null is what a script sends when it does not know the user.
func TestAMissingValueEndsNothing(t *testing.T) {
	v := open(t, nil).visit()
	v.login("", "abc", "user:42")
	for _, params := range [][]any{nil, {"label", nil}, {"label", ""}, {"id", ""}, {"prefix", ""}, {"all", false}, {"handle", ""}, {"handle", handleOf("abc"), "label", ""}, {"all", true, "label", "user:42"}} {
		v.fails(wire.Protocol, "", "session.end", params...)
	}
	if len(v.handles()) != 1 {
		t.Error("the session was ended")
	}
}

// TestAnImportKeepsOthersWaitingForSessions: they are told to ask again until the importing client
// disconnects. A request that has its session already can end.
func TestAnImportKeepsOthersWaitingForSessions(t *testing.T) {
	h := open(t, nil)
	page, importer, other := h.visit(), h.visit(), h.visit()
	fence := field(t, page.ask("session.open", "id", "early", "token", "t"), "fence")
	if n := importer.ask("session.hold"); n != int64(0) {
		t.Errorf("%v requests wait", n)
	}
	other.fails("unavailable", "starting", "session.open", "id", "abc", "token", "t")
	other.fails("unavailable", "starting", "session.exists", "id", "abc")
	other.fails("refused", "busy", "session.hold")
	page.ask("session.commit", "id", "early", "token", "t", "fence", fence, "data", "x", "ttl_ms", 1000, "release", true)
	importer.ask("session.open", "id", "abc", "token", "t")
	other.ask("session.exists", "id", "abc", "prefix", "another site")
	if n := importer.ask("session.hold"); n != int64(2) {
		t.Errorf("%v requests wait", n)
	}
	importer.Close()
	check.Until(t, "the hold ends", func() bool {
		held := false
		for range h.s.held.Range {
			held = true
		}
		return !held
	})
	other.ask("session.exists", "id", "abc")
}

func TestSessionMerge(t *testing.T) {
	h := open(t, nil)
	v := h.visit()
	first, second := v.ask("session.open", "id", "abc"), v.ask("session.open", "id", "abc")
	commit := func(open any, more ...any) any {
		return v.ask("session.commit", append([]any{"id", "abc", "fence", field(t, open, "fence"), "ttl_ms", 60_000, "on_conflict", "merge"}, more...)...)
	}
	expect := func(what string, answer any, stored bool) {
		t.Helper()
		if m := answer.(map[string]any); m["stored"] != stored {
			t.Errorf("%s: %v", what, m)
		}
	}
	expect("the first commit", commit(first, "data", "n|i:1;a|i:1;"), true)
	expect("the second without its base", commit(second, "data", "n|i:2;b|i:1;"), false)
	expect("the second", commit(second, "data", "n|i:2;b|i:1;", "base", "", "format", "php", "merge_keys", "n,b"), true)
	if data := field(t, v.ask("session.open", "id", "abc"), "data"); string(data.([]byte)) != "n|i:2;a|i:1;b|i:1;" {
		t.Errorf("the session is %s", data)
	}
	if log := h.log.String(); !strings.Contains(log, "keys=[n]") || strings.Contains(log, "i:2") {
		t.Errorf("the log must name the key that both changed, without its value:\n%s", log)
	}
}
