package tenant

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/tests/check"
)

func TestNames(t *testing.T) {
	for name, want := range map[string]bool{
		"shop": true, "Shop_2-b": true, strings.Repeat("x", 64): true,
		"": false, "a b": false, "a.b": false, "a:b": false, "ä": false, "a\n": false, strings.Repeat("x", 65): false,
	} {
		if got := ValidName(name); got != want {
			t.Errorf("%q: %v", name, got)
		}
	}
}

func TestQuota(t *testing.T) {
	q := NewQuota(3)
	if !q.Take(2) || q.Take(2) || !q.Take(1) || q.Take(1) {
		t.Errorf("%d of 3 are taken", q.Used())
	}
	if q.Give(2); !q.Take(2) || q.Used() != 3 {
		t.Errorf("after some were given back %d of 3 are taken", q.Used())
	}
	if none := NewQuota(0); !none.Take(1<<40) || none.Used() != 1<<40 {
		t.Errorf("a quota of 0 is one: %d", none.Used())
	}
}

// TestRate: the requests of one second may come at once. After that one request is served for each
// share of a second, with or without pauses.
func TestRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New("a", Limits{Rate: 10}, nil)
		served := func() (n int) {
			for a.Ask(false) == nil {
				n++
			}
			return n
		}
		if n := served(); n != 10 {
			t.Errorf("at first %d are served, want 10", n)
		}
		for pause, want := range map[time.Duration]int{99 * time.Millisecond: 0, 100 * time.Millisecond: 1, time.Second: 10, time.Hour: 10} {
			served()
			time.Sleep(pause)
			if n := served(); n != want {
				t.Errorf("after %v %d are served, want %d", pause, n, want)
			}
			time.Sleep(2 * time.Second)
		}
	})
}

// TestTheWaitThatIsToldIsTheOneThatHelps.
func TestTheWaitThatIsToldIsTheOneThatHelps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New("a", Limits{Rate: 7}, nil)
		for range 7 {
			a.Ask(false)
		}
		for range 20 {
			e, _ := errors.AsType[*TooManyRequests](a.Ask(false))
			if e == nil || e.Wait <= 0 || e.Setting != "tenants.a.requests_per_second" {
				t.Fatalf("one too many: %v", e)
			}
			time.Sleep(e.Wait - 1)
			if a.Ask(false) == nil {
				t.Fatal("it is served before")
			}
			time.Sleep(1)
			if err := a.Ask(false); err != nil {
				t.Fatalf("after the wait: %v", err)
			}
		}
		if a.Requests() != 7+20*3 || a.Refused(Rate) != 20*2 {
			t.Errorf("%d requests and %d refusals are counted", a.Requests(), a.Refused(Rate))
		}
	})
}

// TestWhatEndsSomethingIsServedAndCounted: the requests after it wait for at most one second.
func TestWhatEndsSomethingIsServedAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New("a", Limits{Rate: 10}, nil)
		for range 10_000 {
			check.Must(t, a.Ask(true))
		}
		e, _ := errors.AsType[*TooManyRequests](a.Ask(false))
		if e == nil || e.Wait > 1100*time.Millisecond || e.Wait < time.Second {
			t.Fatalf("after 10,000 of them: %v", e)
		}
		time.Sleep(e.Wait)
		if err := a.Ask(false); err != nil {
			t.Errorf("after the wait: %v", err)
		}
	})
}

// TestTheRateHoldsAmongMany sends requests from many goroutines at the same time.
func TestTheRateHoldsAmongMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New("a", Limits{Rate: 1000}, nil)
		var served atomic.Int64
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				for range 1000 {
					if a.Ask(false) == nil {
						served.Add(1)
					}
				}
			})
		}
		all.Wait()
		if n := served.Load(); n != 1000 {
			t.Errorf("%d were served in no time, want 1000", n)
		}
	})
}

// TestRewritesOfATenantArePaced: after a burst, rewrites are limited to rewriteRate for all
// connections together. Rewrites of another tenant do not wait.
func TestRewritesOfATenantArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := New("a", Limits{}, nil), New("b", Limits{}, nil)
		began := time.Now()
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() { a.Rewrite(func() int64 { return rewriteRate / 2 }) })
		}
		b.Rewrite(func() int64 { return rewriteRate / 2 })
		if took := time.Since(began); took != 0 {
			t.Errorf("another tenant's took %v", took)
		}
		all.Wait()
		if took, want := time.Since(began), 5*time.Second-rewriteBurst; took != want {
			t.Errorf("ten of half a second each took %v, want %v", took, want)
		}
		time.Sleep(time.Hour)
		began = time.Now()
		a.Rewrite(func() int64 { return rewriteRate })
		if took := time.Since(began); took != 0 {
			t.Errorf("after a pause one took %v", took)
		}
	})
}

// TestAQuietTenantIsServedAtOnce while another tenant has been busy for a long time. The quiet
// tenant saves at most its credit.
func TestAQuietTenantIsServedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewScheduler(1)
		busy, quiet := New("a", Limits{}, g), New("b", Limits{}, g)
		long := busy.Slot()
		long.Acquire()
		time.Sleep(time.Minute)
		long.Release()
		long.Acquire()
		served := make(chan struct{})
		go func() {
			short := quiet.Slot()
			short.Acquire()
			close(served)
			short.Release()
		}()
		synctest.Wait()
		long.Yield()
		select {
		case <-served:
		default:
			t.Error("the quiet tenant still waits")
		}
		if saved := busy.queue.used.Load() - quiet.queue.used.Load(); saved != int64(credit) {
			t.Errorf("it has saved up %v", time.Duration(saved))
		}
		long.Release()
	})
}

// row starts goroutines that wait for their turns, and records the order of the turns.
type row struct {
	mu    sync.Mutex
	order []string // guarded by mu
	slots map[string]*Slot
}

func (r *row) wait(name string, t *Tenant) {
	s := t.Slot()
	r.mu.Lock()
	r.slots[name] = s
	r.mu.Unlock()
	go func() {
		s.Acquire()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.order = append(r.order, name)
	}()
	synctest.Wait()
}

func (r *row) came() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.order, " ")
}

// TestTenantsTakeTurns with different numbers of connections. The connections of one tenant are
// served in order.
func TestTenantsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewScheduler(2)
		a, b, c := New("a", Limits{}, g), New("b", Limits{}, g), New("c", Limits{}, g)
		r := &row{slots: make(map[string]*Slot)}
		r.wait("a0", a) // and is inside
		for i := range 4 {
			r.wait(fmt.Sprint("a", i+1), a)
		}
		r.wait("b1", b)
		r.wait("b2", b)
		r.wait("c1", c)
		for _, next := range []string{"a0", "a1", "b1", "c1", "a2", "b2", "a3", "a4"} {
			came := strings.Fields(r.came())
			if last := came[len(came)-1]; last != next {
				t.Fatalf("%s is inside, want %s: %v", last, next, came)
			}
			r.slots[next].Release()
			synctest.Wait()
		}
		if g.running.Load() != 0 || g.waiting.Load() != 0 || len(g.queues) != 0 {
			t.Errorf("%d are inside and %d wait when all have left", g.running.Load(), g.waiting.Load())
		}
	})
}

// TestTheTenantThatUsedLeastIsNext, even if other tenants have waited for longer.
func TestTheTenantThatUsedLeastIsNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewScheduler(1)
		a, b := New("a", Limits{}, g), New("b", Limits{}, g)
		r := &row{slots: make(map[string]*Slot)}
		r.wait("a0", a)
		time.Sleep(stallLimit / 2)
		for _, name := range []string{"a1", "a2"} {
			r.wait(name, a)
		}
		r.wait("b1", b)
		r.wait("b2", b)
		for i, next := range []string{"a0", "b1", "b2", "a1", "a2"} {
			if came := strings.Fields(r.came()); len(came) != i+1 || came[i] != next {
				t.Fatalf("%v were admitted, want %s to be next", came, next)
			}
			r.slots[next].Release()
			synctest.Wait()
		}
	})
}

// TestALongRequestYields when its turn has lasted long enough and others wait, and goes on after
// them.
func TestALongRequestYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewScheduler(1)
		a, b := New("a", Limits{}, g), New("b", Limits{}, g)
		r := &row{slots: make(map[string]*Slot)}
		long := a.Slot()
		long.Acquire()
		r.wait("b1", b)
		if long.Yield(); r.came() != "" {
			t.Error("the turn ends too soon")
		}
		time.Sleep(turnTime)
		went := make(chan struct{})
		go func() {
			long.Yield()
			close(went)
		}()
		synctest.Wait()
		if r.came() != "b1" {
			t.Error("the other one is not admitted")
		}
		select {
		case <-went:
			t.Error("the long request goes on beside the other one")
		default:
		}
		r.slots["b1"].Release()
		<-went
		long.Release()
	})
}

// TestALongTurnKeepsNobodyOut: the first connection of another tenant hardly waits, and all others
// are served soon.
func TestALongTurnKeepsNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewScheduler(1)
		a, b := New("a", Limits{}, g), New("b", Limits{}, g)
		r := &row{slots: make(map[string]*Slot)}
		for _, name := range []string{"a1", "a2", "b1", "b2"} {
			r.wait(name, map[byte]*Tenant{'a': a, 'b': b}[name[0]])
		}
		for _, step := range []struct {
			after time.Duration
			came  string
		}{
			{0, "a1"},
			{stallLimit, "a1 b1"},
			{stallLimit * (stalls - 1), "a1 b1"},
			{stallLimit * 2, "a1 b1 a2"},
			{stallLimit * stalls, "a1 b1 a2 b2"},
		} {
			time.Sleep(step.after)
			synctest.Wait()
			if got := r.came(); got != step.came {
				t.Errorf("%v later %s were admitted, want %s", step.after, got, step.came)
			}
		}
		for _, s := range r.slots {
			s.Release()
		}
		if g.running.Load() != 0 || g.waiting.Load() != 0 {
			t.Errorf("%d are inside and %d wait when all have left", g.running.Load(), g.waiting.Load())
		}
	})
}

// TestTheSchedulerAdmitsNoMore connections than its limit at a time, and admits all of them in the
// end.
func TestTheSchedulerAdmitsNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // on a busy machine, real time would admit more
		g := NewScheduler(3)
		var all sync.WaitGroup
		var turns sync.Map
		for i := range 50 {
			s := New(fmt.Sprint("t", i%5), Limits{}, g).Slot()
			all.Go(func() {
				for n := range 200 {
					s.Acquire()
					if inside := g.running.Load(); inside < 1 || inside > 2 {
						t.Errorf("%d are inside", inside)
					}
					s.Served()
					s.Release()
					turns.Store(i, n+1)
				}
			})
		}
		all.Wait()
		turns.Range(func(who, n any) bool {
			if n != 200 {
				t.Errorf("%v had %v turns", who, n)
			}
			return true
		})
		if g.running.Load() != 0 || g.waiting.Load() != 0 {
			t.Errorf("%d are inside and %d wait when all have left", g.running.Load(), g.waiting.Load())
		}
	})
}

// BenchmarkScheduler measures the cost for a request when no connection waits.
func BenchmarkScheduler(b *testing.B) {
	s := New("a", Limits{}, NewScheduler(8)).Slot()
	for b.Loop() {
		s.Acquire()
		s.Release()
	}
}
