package store

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func rebaseStore(t *testing.T, s *Store, now, offset int64) *Store {
	t.Helper()
	rebased := newStore()
	for shard := range command.Shards {
		s.Snapshot(shard, func(record []byte) {
			record, err := Rebase(record, now, offset)
			check.Must(t, err)
			restore(t, rebased, record)
		})
	}
	return rebased
}

func TestRebase_IsReversible(t *testing.T) {
	rnd, s := rand.New(rand.NewPCG(1, 7)), newStore()
	for i := range int64(3000) {
		s.Apply(randomWorkloadCommand(rnd, startTime+i))
	}
	roundTrip := rebaseStore(t, rebaseStore(t, s, startTime, 5000), startTime, -5000)
	if !slices.EqualFunc(dump(roundTrip), dump(s), bytes.Equal) {
		t.Error("the entries changed")
	}
}

func TestRebase_PreservesLifetimesAndFencing(t *testing.T) {
	for _, offset := range []int64{-3_600_000, 3_600_000} {
		fx := newFixture(t)
		fx.set("value", "v", 1000)
		fx.commit("session", &command.SessionCommit{Value: []byte("data"), TTLMillis: 1000})
		fx.acquire("lock", "old", 1000, false)
		fx.now += 500
		unseenToken := uint64(fx.now) << logicalBits

		fx.now -= offset
		fx.store = rebaseStore(t, fx.store, fx.now, offset)
		if r := fx.write("unseen", "old", unseenToken, "data"); r.Reason != command.TokenExpired {
			t.Errorf("offset %d: write to a session without history: %+v", offset, r.Result)
		}
		fx.now += 499
		if fx.ttl("value") != 1 || fx.sessionData("session") != "data" || fx.acquire("lock", "new", 0, false).Status != command.Busy {
			t.Errorf("offset %d: an entry expired early", offset)
		}
		fx.now++
		if fx.get("value") == "v" || fx.sessionData("session") == "data" {
			t.Errorf("offset %d: an entry expired late", offset)
		}
		if token := fx.acquire("lock", "new", 0, false).Response.FencingToken; token <= unseenToken {
			t.Errorf("offset %d: fencing token %d follows %d", offset, token, unseenToken)
		}
	}
}

func TestAbsoluteExpiry_FollowsWallClockOfSender(t *testing.T) {
	for skew, want := range map[int64]int64{-7_200_000: 5000, 7_200_000: 5000, 0: 5000, 20: 4980} {
		fx := newFixture(t)
		wall := fx.now - skew
		fx.store.Apply(&command.Set{
			Header: command.Header{Now: fx.now, Key: []byte("key")}, Value: []byte("v"),
			Expiry: command.Expiry{At: wall + 5000, WallTime: wall},
		})
		ttl := &command.TTL{Header: command.Header{Now: fx.now, Key: []byte("key")}}
		fx.store.Apply(ttl)
		if ttl.Response.TTLMillis != want {
			t.Errorf("skew %d: TTL = %d ms, want %d", skew, ttl.Response.TTLMillis, want)
		}
	}
}
