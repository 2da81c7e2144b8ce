package journal

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// stateFixture is a standalone executor with the default policy, on a disk that counts its syncs.
type stateFixture struct {
	t       *testing.T
	disk    *faultfs.FS
	store   *store.Store
	journal *Journal
	local   *Local

	syncs, syncDuration atomic.Int64
}

func newStateFixture(t *testing.T) *stateFixture {
	realEpoch := stopwatchEpoch
	stopwatchEpoch = time.Now().Add(-time.Second) // synctest has a clock of its own
	t.Cleanup(func() { stopwatchEpoch = realEpoch })
	f := &stateFixture{t: t}
	cfg, disk := newFaultyDisk(t, t.TempDir())
	cfg.Fsync = State
	f.disk = disk
	f.store, f.journal = mustOpen(t, cfg)
	t.Cleanup(func() { _ = f.journal.Close() }) // some tests leave the disk broken
	f.local = NewLocal(f.store, func() int64 { return now }, f.journal)
	f.do(setCommand("first", "creates the segment"))
	disk.SetHook(func(op faultfs.Op) error {
		if op.Kind == faultfs.Sync && strings.HasPrefix(op.Path, segmentPrefix) {
			f.syncs.Add(1)
			<-time.After(time.Duration(f.syncDuration.Load())) // not 0 only under synctest
		}
		return nil
	})
	return f
}

func (f *stateFixture) do(c command.Command) {
	f.t.Helper()
	if r, err := f.local.Do(f.t.Context(), c); err != nil || r.Status != command.OK {
		f.t.Fatalf("%v = %+v, %v", c.Op(), r, err)
	}
}

// cutPower returns the store that the next boot would load.
func (f *stateFixture) cutPower() *store.Store {
	dir := f.t.TempDir()
	check.Must(f.t, f.disk.Crash(dir, faultfs.LoseAll))
	s, j := mustOpen(f.t, Config{Dir: dir, PersistValues: true})
	crash(j)
	return s
}

func commitCommand(id, data string) *command.SessionCommit {
	return &command.SessionCommit{Header: headerFor(id), Value: []byte(data), TTLMillis: 3_600_000, OnConflict: command.ConflictOverwrite}
}

func cacheCommand(key string, value []byte) *command.Set {
	return &command.Set{Header: headerFor(key), Value: value, Evictable: true}
}

// Under synctest, a busy machine cannot make the disk look slow.
func TestState_AwaitsOneSyncForStateAndNoneForTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		claim := command.Claim{Token: []byte("token"), Lease: time.Minute, Bound: true}
		limiter := func(key string, ttlMillis int64) command.Command {
			return &command.Incr{Header: headerFor(key), Delta: 1, Expiry: command.Expiry{TTLMillis: ttlMillis}, Bookkeeping: true}
		}
		navigation := commitCommand("user", "cart|i:1;url|i:2;")
		navigation.Bookkeeping = true
		batch := &command.Batch{}
		for i := range 1000 {
			batch.Commands = append(batch.Commands, setCommand(fmt.Sprint(i), "state"))
		}
		for _, step := range []struct {
			name    string
			command command.Command
			syncs   int64
		}{
			{"changed session", commitCommand("user", "cart|i:1;"), 1},
			{"bookkeeping", navigation, 0},
			{"touch", &command.SessionCommit{Header: headerFor("user"), Touch: true, TTLMillis: 7_200_000}, 0},
			{"session lock", &command.SessionOpen{Header: headerFor("user"), Claim: claim}, 0},
			{"its release", &command.SessionRelease{Header: headerFor("user"), Token: claim.Token}, 0},
			{"logout", &command.SessionDestroy{Header: headerFor("user")}, 1},
			{"new empty session", commitCommand("bot", ""), 0},
			{"cache write", cacheCommand("page", []byte("html")), 0},
			{"cache delete", &command.Delete{Header: headerFor("page")}, 0},
			{"value", setCommand("flag", "on"), 1},
			{"cache write that replaces it", cacheCommand("flag", nil), 1},
			{"delete", &command.Delete{Header: headerFor("first")}, 1},
			{"limiter of a minute", limiter("minute", 60_000), 0},
			{"its increment", limiter("minute", 60_000), 0},
			{"longer limiter", limiter("hour", 3_600_000), 1},
			{"grant", &command.LockAcquire{Header: headerFor("job"), Claim: claim}, 1},
			{"bound renewal", &command.LockRenew{Header: headerFor("job"), Token: claim.Token, Lease: time.Minute, Bound: true}, 0},
			{"bound release", &command.LockRelease{Header: headerFor("job"), Token: claim.Token}, 0},
			{"batch", batch, 1},
		} {
			f.syncs.Store(0)
			f.do(step.command)
			if got := f.syncs.Load(); got != step.syncs {
				t.Errorf("%s awaited %d syncs, want %d", step.name, got, step.syncs)
			}
		}
	})
}

func TestState_PowerFailureUndoesNothingReportedOrRevealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		f.do(commitCommand("stays", "cart"))
		f.do(commitCommand("leaves", "login"))
		f.do(&command.SessionDestroy{Header: headerFor("leaves")})
		if s := f.cutPower(); sessionData(s, "stays") != "cart" || sessionData(s, "leaves") == "login" {
			t.Errorf("the sessions are %q and %q", sessionData(s, "stays"), sessionData(s, "leaves"))
		}

		f.store.Apply(setCommand("pending", "its writer has no response yet"))
		f.syncs.Store(0)
		f.do(&command.Get{Header: headerFor("first")})
		if f.syncs.Load() != 0 {
			t.Error("a read awaited the sync of another key")
		}
		f.do(&command.Get{Header: headerFor("pending")})
		if get(f.cutPower(), "pending") == "(none)" {
			t.Error("a value was lost after a read had revealed it")
		}
	})
}

func TestState_NeverIssuesAFencingTokenTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		claim := command.Claim{Token: []byte("token"), Lease: time.Minute, Bound: true}
		before := &command.LockAcquire{Header: headerFor("job"), Claim: claim}
		f.do(before)
		s := f.cutPower()
		behind := command.Header{Key: []byte("job"), Now: now - twoHoursMillis}
		s.Apply(&command.LockRelease{Header: behind, Token: claim.Token})
		after := &command.LockAcquire{Header: behind, Claim: claim}
		if r := s.Apply(after); r.Status != command.OK || after.Response.FencingToken <= before.Response.FencingToken {
			t.Errorf("token %d follows %d: %+v", after.Response.FencingToken, before.Response.FencingToken, r)
		}
	})
}

func TestState_PipelineAwaitsOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		var group command.CommitGroup
		for i := range 100 {
			_, err := f.local.Do(command.WithCall(t.Context(), &command.Call{Commits: &group}), setCommand(fmt.Sprint(i), "state"))
			check.Must(t, err)
		}
		check.Must(t, group.Commit(t.Context()))
		if f.syncs.Load() != 1 || get(f.cutPower(), "99") != "state" {
			t.Errorf("%d syncs, and the last value is %s", f.syncs.Load(), get(f.cutPower(), "99"))
		}
	})
}

func TestState_SlowDiskDelaysAConnectionByATenth(t *testing.T) {
	for _, duration := range []time.Duration{20 * time.Millisecond, 60 * time.Millisecond, 200 * time.Millisecond, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f := newStateFixture(t)
			f.syncDuration.Store(int64(duration))
			ctx := command.WithSyncBudget(context.Background(), new(command.SyncBudget))
			var waited time.Duration
			start := time.Now()
			for i := range 1000 {
				before := time.Now()
				_, err := f.local.Do(ctx, setCommand("counter", fmt.Sprint(i)))
				check.Must(t, err)
				if time.Since(before) > command.MaxSyncWait {
					t.Fatalf("with syncs of %v, a write waited %v", duration, time.Since(before))
				}
				waited += time.Since(before)
				<-time.After(20 * time.Millisecond) // the rest of the page
			}
			// The average takes a few syncs to show that the disk is slow.
			if limit := time.Since(start)/10 + 3*command.MaxSyncWait; waited > limit || !f.journal.HasSkippedSyncs() {
				t.Errorf("with syncs of %v, the writes waited %v of %v; reported: %t", duration, waited, time.Since(start), f.journal.HasSkippedSyncs())
			}

			f.syncDuration.Store(0)
			for range 50 {
				<-time.After(duration)
				f.do(setCommand("counter", "recovering"))
			}
			_, err := f.local.Do(ctx, setCommand("counter", "fast again"))
			if got := get(f.cutPower(), "counter"); err != nil || got != "fast again" {
				t.Errorf("after syncs of %v have become fast, a power failure left %q, %v", duration, got, err)
			}
		})
	}
}

func TestState_ReportsFailedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		f.disk.SetHook(func(op faultfs.Op) error {
			if op.Kind == faultfs.Sync {
				f.journal.stopSyncer() // endless rounds would keep the fake clock from advancing
				return syscall.EIO
			}
			return nil
		})
		// A waiter that misses the failure must return, so that the test fails instead of hanging.
		release := time.AfterFunc(time.Minute, func() { f.journal.syncer.syncedBytes.Store(math.MaxUint64) })
		defer release.Stop()
		if _, err := f.local.Do(t.Context(), setCommand("k", "v")); !errors.Is(err, command.ErrNotDurable) {
			t.Errorf("error = %v, want ErrNotDurable", err)
		}
	})
}

func TestState_PadsOnlyForSmallSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStateFixture(t)
		if measurePadding(t, f.journal) == 0 {
			t.Error("a small write of state has no padding")
		}
		random := rand.NewChaCha8([32]byte{})
		for round := range 12 {
			for range 16 {
				value := make([]byte, 16<<10)
				_, _ = random.Read(value) // never fails
				f.do(cacheCommand("flood", value))
			}
			f.do(setCommand("state", fmt.Sprint(round)))
			if padding := measurePadding(t, f.journal); round > 8 && padding > 0 {
				t.Fatalf("%d bytes of padding beside a flood of cache entries", padding)
			}
		}
	})
}
