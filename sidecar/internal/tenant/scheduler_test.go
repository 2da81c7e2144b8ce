package tenant

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestScheduler_IdleTenantHasBoundedCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := NewScheduler(1)
		busy, quiet := New("a", Limits{}, sched), New("b", Limits{}, sched)
		long := busy.NewSlot()
		long.Acquire()
		time.Sleep(time.Minute)
		long.Release()
		long.Acquire()
		served := make(chan struct{})
		go func() {
			short := quiet.NewSlot()
			short.Acquire()
			close(served)
			short.Release()
		}()
		synctest.Wait()
		long.Yield()
		select {
		case <-served:
		default:
			t.Error("idle tenant was not admitted")
		}
		if credit := busy.queue.usage.Load() - quiet.queue.usage.Load(); credit != int64(maxIdleCredit) {
			t.Errorf("credit = %v, want %v", time.Duration(credit), maxIdleCredit)
		}
		long.Release()
	})
}

// admissionRecorder records the order in which the scheduler admits named connections.
type admissionRecorder struct {
	mu    sync.Mutex
	order []string // guarded by mu
	slots map[string]*Slot
}

func (r *admissionRecorder) enqueue(name string, t *Tenant) {
	s := t.NewSlot()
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

func (r *admissionRecorder) admitted() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.order, " ")
}

func TestScheduler_RoundRobinAcrossTenantsFIFOWithin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := NewScheduler(2)
		a, b, c := New("a", Limits{}, sched), New("b", Limits{}, sched), New("c", Limits{}, sched)
		r := &admissionRecorder{slots: make(map[string]*Slot)}
		r.enqueue("a0", a) // admitted immediately
		for i := range 4 {
			r.enqueue(fmt.Sprint("a", i+1), a)
		}
		r.enqueue("b1", b)
		r.enqueue("b2", b)
		r.enqueue("c1", c)
		for _, next := range []string{"a0", "a1", "b1", "c1", "a2", "b2", "a3", "a4"} {
			admitted := strings.Fields(r.admitted())
			if last := admitted[len(admitted)-1]; last != next {
				t.Fatalf("%s is running, want %s; admission order: %v", last, next, admitted)
			}
			r.slots[next].Release()
			synctest.Wait()
		}
		if sched.running.Load() != 0 || sched.waiting.Load() != 0 || len(sched.queues) != 0 {
			t.Errorf("%d running and %d waiting after all releases, want none", sched.running.Load(), sched.waiting.Load())
		}
	})
}

func TestScheduler_PrefersLowestUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := NewScheduler(1)
		a, b := New("a", Limits{}, sched), New("b", Limits{}, sched)
		r := &admissionRecorder{slots: make(map[string]*Slot)}
		r.enqueue("a0", a)
		time.Sleep(stallInterval / 2)
		for _, name := range []string{"a1", "a2"} {
			r.enqueue(name, a)
		}
		r.enqueue("b1", b)
		r.enqueue("b2", b)
		for i, next := range []string{"a0", "b1", "b2", "a1", "a2"} {
			if admitted := strings.Fields(r.admitted()); len(admitted) != i+1 || admitted[i] != next {
				t.Fatalf("admitted %v, want %s last", admitted, next)
			}
			r.slots[next].Release()
			synctest.Wait()
		}
	})
}

func TestYield_PreemptsExpiredSlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := NewScheduler(1)
		a, b := New("a", Limits{}, sched), New("b", Limits{}, sched)
		r := &admissionRecorder{slots: make(map[string]*Slot)}
		long := a.NewSlot()
		long.Acquire()
		r.enqueue("b1", b)
		long.Yield()
		if r.admitted() != "" {
			t.Error("yielded before the time slice expired")
		}
		time.Sleep(maxUsageLead)
		resumed := make(chan struct{})
		go func() {
			long.Yield()
			close(resumed)
		}()
		synctest.Wait()
		if r.admitted() != "b1" {
			t.Error("waiting tenant was not admitted")
		}
		select {
		case <-resumed:
			t.Error("preempted request resumed while the other tenant was running")
		default:
		}
		r.slots["b1"].Release()
		<-resumed
		long.Release()
	})
}

func TestScheduler_AdmitsOverLimitWhenStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sched := NewScheduler(1)
		a, b := New("a", Limits{}, sched), New("b", Limits{}, sched)
		r := &admissionRecorder{slots: make(map[string]*Slot)}
		for _, name := range []string{"a1", "a2", "b1", "b2"} {
			r.enqueue(name, map[byte]*Tenant{'a': a, 'b': b}[name[0]])
		}
		for _, step := range []struct {
			after    time.Duration
			admitted string
		}{
			{0, "a1"},
			{stallInterval, "a1 b1"},
			{stallInterval * (maxStalls - 1), "a1 b1"},
			{stallInterval * 2, "a1 b1 a2"},
			{stallInterval * maxStalls, "a1 b1 a2 b2"},
		} {
			time.Sleep(step.after)
			synctest.Wait()
			if got := r.admitted(); got != step.admitted {
				t.Errorf("after another %v: admitted %s, want %s", step.after, got, step.admitted)
			}
		}
		for _, s := range r.slots {
			s.Release()
		}
		if sched.running.Load() != 0 || sched.waiting.Load() != 0 {
			t.Errorf("%d running and %d waiting after all releases, want none", sched.running.Load(), sched.waiting.Load())
		}
	})
}

func TestScheduler_BoundsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the fake clock rules out stall admissions
		sched := NewScheduler(3)
		var wg sync.WaitGroup
		var completed sync.Map
		for i := range 50 {
			s := New(fmt.Sprint("t", i%5), Limits{}, sched).NewSlot()
			wg.Go(func() {
				for n := range 200 {
					s.Acquire()
					if running := sched.running.Load(); running < 1 || running > 2 {
						t.Errorf("%d running, want 1 or 2", running)
					}
					s.FinishRequest()
					s.Release()
					completed.Store(i, n+1)
				}
			})
		}
		wg.Wait()
		completed.Range(func(conn, n any) bool {
			if n != 200 {
				t.Errorf("connection %v completed %v requests, want 200", conn, n)
			}
			return true
		})
		if sched.running.Load() != 0 || sched.waiting.Load() != 0 {
			t.Errorf("%d running and %d waiting after all releases, want none", sched.running.Load(), sched.waiting.Load())
		}
	})
}

func BenchmarkScheduler_Uncontended(b *testing.B) {
	s := New("a", Limits{}, NewScheduler(8)).NewSlot()
	for b.Loop() {
		s.Acquire()
		s.Release()
	}
}
