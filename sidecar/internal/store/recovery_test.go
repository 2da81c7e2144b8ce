package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// recoverWithin replays history into a new store, and returns it with its peak size.
func recoverWithin(t *testing.T, limits Limits, now int64, history [][]byte) (s *Store, peak int64) {
	t.Helper()
	s = New(limits)
	recovery := NewRecovery(s, func() int64 { return now }, func(visit func([]byte) error) (err error) {
		for _, record := range history {
			err = errors.Join(err, visit(record))
		}
		return err
	})
	for _, record := range history {
		if err := recovery.Restore(record); err != nil {
			t.Fatal(err)
		}
		peak = max(peak, s.Size())
	}
	if _, err := recovery.Finish(); err != nil {
		t.Fatal(err)
	}
	return s, peak
}

// dumpLive removes provisional sessions and what no command can observe at now, and returns the
// rest.
func dumpLive(s *Store, now int64) [][]byte {
	for _, sh := range s.allShards() {
		for _, ks := range sh.keyspaces {
			for _, sess := range ks.sessions {
				sh.dropExpiredData(sess, now)
				if sess.isProvisional() {
					sess.drop(sh)
				} else {
					sh.saveSession(sess, now)
				}
			}
		}
	}
	sweepAll(s, now)
	return dump(s)
}

func TestRecovery_DropsOnlyWhatStaysExpired(t *testing.T) {
	for seed := range uint64(10) {
		rnd := rand.New(rand.NewPCG(seed, 11))
		now := startTime
		original := newStore()
		log := captureRecords(original)
		for range 2000 {
			now += int64(rnd.IntN(3))
			c := randomWorkloadCommand(rnd, now)
			if commit, ok := c.(*command.SessionCommit); ok {
				commit.Establish = true // exempts it from eviction
			}
			original.Apply(c)
		}
		for _, downtime := range []int64{0, 600, retentionMillis + 600} {
			unlimited := newStore()
			restore(t, unlimited, *log...)
			limited, _ := recoverWithin(t, Limits{Total: 1, Eviction: EvictNone}, now+downtime, *log)
			got, want := dumpLive(limited, now+downtime), dumpLive(unlimited, now+downtime)
			if !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("seed %d, %d ms later: recovered\n%q\nwant\n%q", seed, downtime, got, want)
			}
		}
	}
}

func TestRecovery_KeepsEntriesThatAreExtendedAfterAFlood(t *testing.T) {
	const limit, day = 256 << 10, 24 * 3_600_000
	fx := newFixture(t)
	log := captureRecords(fx.store)
	fx.write("touched", "", 0, "cart")
	fx.write("locked", "", 0, "upload")
	fx.set("extended", "a", 1000)
	fx.apply(&command.Append{Header: forKey("extended"), Value: []byte("b"), MaxLength: 10})
	for i := range 5000 {
		fx.write(fmt.Sprint("bot", i), "", 0, "")
		fx.set(fmt.Sprint("page", i), "html", 1000)
	}
	fx.commit("touched", &command.SessionCommit{Touch: true, TTLMillis: 2 * day})
	fx.open("locked", "token", 2*day)
	fx.apply(&command.Expire{Header: forKey("extended"), Expiry: command.Expiry{TTLMillis: 2 * day}})

	fx.now += day
	var peak int64
	fx.store, peak = recoverWithin(t, Limits{Total: limit}, fx.now, *log)
	if peak > limit+1<<10 {
		t.Errorf("replay used %d bytes, want at most %d and one entry", peak, limit)
	}
	fx.assertInvariants()
	got := []string{fx.sessionData("touched"), fx.sessionData("locked"), fx.get("extended")}
	if want := []string{"cart", "upload", "ab"}; !slices.Equal(got, want) {
		t.Errorf("recovered %q, want %q", got, want)
	}
}

func TestRecovery_EvictsAllButEstablishedSessions(t *testing.T) {
	const sessions = 500
	fx := newFixture(t)
	log := captureRecords(fx.store)
	for i := range sessions {
		fx.write(fmt.Sprint(i), "", 0, "cart")
		fx.write(fmt.Sprint("bot", i), "", 0, "token")
		fx.set(fmt.Sprint(i), "html", 0)
	}
	for i := range sessions {
		fx.open(fmt.Sprint(i), "", 0) // a second request
	}
	fx.store, _ = recoverWithin(t, Limits{Total: 1}, fx.now, *log)
	fx.assertInvariants()
	for class := range classCount {
		if n := fx.store.total.classBytes[class].Load(); n > 1<<10 {
			t.Errorf("%d evictable bytes of class %d remain, want at most the last entries", n, class)
		}
	}
	for i := range sessions {
		if got := fx.sessionData(fmt.Sprint(i)); got != "cart" {
			t.Fatalf("session %d = %q, want %q", i, got, "cart")
		}
	}
}
