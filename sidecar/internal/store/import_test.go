package store

import (
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func TestImport_NeverUndoesRequests(t *testing.T) {
	const sourceTTL = 5 * retentionMillis
	for name, tc := range map[string]struct {
		use      func(fx *fixture)
		want     command.ImportOutcome
		wantData string
	}{
		"unused": {func(*fixture) {}, command.ImportCopied, "second"},
		"locked": {func(fx *fixture) { fx.open("id", "a", sourceTTL) }, command.ImportNewer, "first"},
		"written with a shorter TTL": {func(fx *fixture) {
			fx.commit("id", &command.SessionCommit{Value: []byte("new"), TTLMillis: 3 * retentionMillis})
		}, command.ImportNewer, "new"},
		"expired": {func(fx *fixture) { fx.write("id", "", 0, "new") }, command.ImportEnded, missing},
		"destroyed": {func(fx *fixture) {
			commandtest.Run(fx.apply, &command.SessionDestroy{Header: forKey("id")})
		}, command.ImportEnded, missing},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t)
			run := func(c command.SessionImport) command.ImportOutcome {
				c.Header = forKey("id")
				return commandtest.Run(fx.apply, &c).Response.Outcome
			}
			run(command.SessionImport{Value: []byte("first"), TTLMillis: sourceTTL})
			if !fx.entry("id").protected {
				t.Error("the imported session is not protected")
			}
			tc.use(fx)
			fx.now += 2 * retentionMillis // outlasts an ordinary tombstone
			if got := run(command.SessionImport{Value: []byte("older"), TTLMillis: 1}); got == command.ImportCopied {
				t.Error("an older version was imported")
			}
			got := run(command.SessionImport{Value: []byte("second"), TTLMillis: sourceTTL})
			if data := fx.sessionData("id"); got != tc.want || data != tc.wantData {
				t.Errorf("outcome %d, data %q; want %d, %q", got, data, tc.want, tc.wantData)
			}
			isRemoved := run(command.SessionImport{Remove: true}) == command.ImportRemoved
			if isRemoved != (tc.want == command.ImportCopied) {
				t.Errorf("removed = %t; only an unused import may be removed", isRemoved)
			}
		})
	}
}

func (fx *fixture) importSession(id, data string, ttl int64) command.ImportOutcome {
	c := &command.SessionImport{Header: forKey(id), Value: []byte(data), TTLMillis: ttl}
	return commandtest.Run(fx.apply, c).Response.Outcome
}

func TestImport_RemembersLogoutWhenExpiryTimesCoincide(t *testing.T) {
	const ttl = 5 * retentionMillis
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("new"), TTLMillis: ttl})
	if got := fx.importSession("id", "old", ttl); got != command.ImportNewer {
		t.Errorf("import over a used session: outcome %d, want ImportNewer", got)
	}
	commandtest.Run(fx.apply, &command.SessionDestroy{Header: forKey("id")})
	fx.now += 2 * retentionMillis
	if got := fx.importSession("id", "old", 3*retentionMillis); got != command.ImportEnded {
		t.Errorf("import after the logout: outcome %d, want ImportEnded", got)
	}
}

func TestImport_StateSurvivesLogsAndSnapshots(t *testing.T) {
	fx := newFixture(t)
	log := captureRecords(fx.store)
	fx.importSession("unused", "first", 60_000)
	fx.importSession("touched", "first", 60_000)
	fx.commit("touched", &command.SessionCommit{Touch: true}) // with the same expiry

	for name, records := range map[string][][]byte{"log": *log, "snapshot": dump(fx.store)} {
		replica := newFixture(t)
		restore(t, replica.store, records...)
		for id, want := range map[string]command.ImportOutcome{"unused": command.ImportCopied, "touched": command.ImportNewer} {
			if got := replica.importSession(id, "second", 60_000); got != want {
				t.Errorf("%s, session %s: outcome %d, want %d", name, id, got, want)
			}
		}
	}
}

func TestImport_UnusedSessionLeavesNoTombstone(t *testing.T) {
	fx := newFixture(t)
	fx.importSession("id", "first", 60_000)
	fx.importSession("id", "first", 52_000) // within importSkewMillis
	fx.now += 53_000
	if got := fx.importSession("id", "second", 60_000); got != command.ImportCopied {
		t.Errorf("import after expiry: outcome %d, want ImportCopied", got)
	}
}
