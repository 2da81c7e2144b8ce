package gate

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	waitTimeout  = time.Minute
	claimTimeout = 2 * time.Second
)

func newGate(concurrency int) *Gate {
	return New(Config{
		Concurrency: concurrency, WaitTimeout: waitTimeout, ClaimTimeout: claimTimeout,
		Log: slog.New(slog.DiscardHandler), Metrics: NewMetrics(prometheus.NewRegistry()),
	})
}

// fixture is a Gate on a fake clock.
type fixture struct {
	*Gate
	t *testing.T
}

func runWithGate(t *testing.T, concurrency int, test func(*testing.T, fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, fixture{newGate(concurrency), t}) })
}

type admission struct {
	ticket string
	err    error
}

func (f fixture) admit(cookie string) <-chan admission {
	result := make(chan admission, 1)
	go func() {
		ticket, err := f.Admit(f.t.Context(), cookie)
		result <- admission{ticket, err}
	}()
	synctest.Wait()
	return result
}

func (f fixture) claim(a admission) (release func()) {
	f.t.Helper()
	release, err := f.claimTicket(a.ticket)
	if err != nil {
		f.t.Fatalf("claim %+v: %v", a, err)
	}
	return release
}

func (f fixture) expectUsage(wantTickets, wantWaiters int) {
	f.t.Helper()
	synctest.Wait()
	if tickets, waiters := f.Usage(); tickets != wantTickets || waiters != wantWaiters {
		f.t.Fatalf("%d tickets, %d waiters; want %d, %d", tickets, waiters, wantTickets, wantWaiters)
	}
	if wantTickets == 0 && len(f.sessions) != 0 {
		f.t.Fatalf("%d sessions leaked", len(f.sessions))
	}
}

func TestAdmit_QueueIsFIFO(t *testing.T) {
	runWithGate(t, 1, func(_ *testing.T, f fixture) {
		requests := []<-chan admission{f.admit("a"), f.admit("a"), f.admit("a"), f.admit("a")}
		for i, request := range requests {
			release := f.claim(<-request)
			f.expectUsage(1, len(requests)-1-i)
			release()
		}
		f.expectUsage(0, 0)
	})
}

func TestClaim_OutlivesTimeouts(t *testing.T) {
	runWithGate(t, 1, func(t *testing.T, f fixture) {
		f.claim(<-f.admit("a"))
		if got := <-f.admit("a"); !errors.Is(got.err, errWaitTimeout) {
			t.Errorf("got %+v, want a timeout", got)
		}
		f.expectUsage(1, 0)
	})
}

func TestClaim_ReoccupiesSlotAfterExpiry(t *testing.T) {
	runWithGate(t, 1, func(t *testing.T, f fixture) {
		start := time.Now()
		late := <-f.admit("a")
		releaseNext := f.claim(<-f.admit("a"))
		if waited := time.Since(start); waited != claimTimeout {
			t.Errorf("waited %v, want %v", waited, claimTimeout)
		}
		releaseLate := f.claim(late)
		f.admit("a")
		releaseNext()
		f.expectUsage(1, 1)
		releaseLate()
		f.expectUsage(1, 0)
	})
}

func TestClaim_DuplicatesShareOneSlot(t *testing.T) {
	runWithGate(t, 1, func(_ *testing.T, f fixture) {
		a := <-f.admit("a")
		release := f.claim(a)
		f.claim(a)()
		f.expectUsage(1, 0)
		release()
		f.expectUsage(0, 0)
	})
}

func TestClaim_RejectsForgedTickets(t *testing.T) {
	g := newGate(1)
	valid := g.signer.newTicket(hashCookie("a"))
	forged := []string{"", valid[2:], valid + "00", strings.ToUpper(valid)}
	forged = append(forged, newSigner().newTicket(hashCookie("a")))
	for i := range valid {
		digit := "0"
		if valid[i] == '0' {
			digit = "1"
		}
		forged = append(forged, valid[:i]+digit+valid[i+1:])
	}
	for _, ticket := range forged {
		if _, err := g.claimTicket(ticket); !errors.Is(err, errInvalidTicket) {
			t.Errorf("claim %q: %v", ticket, err)
		}
	}
}

func TestAdmit_FullSessionRejectsAndFullGateFailsOpen(t *testing.T) {
	runWithGate(t, 1, func(t *testing.T, f fixture) {
		fillQueue := func(session int) {
			for range 1 + maxWaitersPerSession {
				f.admit(fmt.Sprint(session))
			}
		}
		fillQueue(0)
		if got := <-f.admit("0"); !errors.Is(got.err, errQueueFull) {
			t.Errorf("full session: got %+v", got)
		}
		for session := 1; session < maxWaiters/maxWaitersPerSession; session++ {
			fillQueue(session)
		}
		f.admit("other")
		if got := <-f.admit("other"); got != (admission{}) {
			t.Errorf("full gate: got %+v", got)
		}
		for i := range maxTickets {
			if _, err := f.Admit(t.Context(), fmt.Sprint("flood", i)); err != nil {
				t.Fatal(err)
			}
		}
		f.expectUsage(maxTickets, maxWaiters)
	})
}

func TestStop_FailsOpen(t *testing.T) {
	runWithGate(t, 1, func(t *testing.T, f fixture) {
		f.claim(<-f.admit("a"))
		queued := f.admit("a")
		f.Stop()
		for _, got := range []admission{<-queued, <-f.admit("a")} {
			if got != (admission{}) {
				t.Errorf("got %+v, want admission without a ticket", got)
			}
		}
	})
}

func TestAdmit_EnforcesLimitUnderConcurrentCancellation(t *testing.T) {
	runWithGate(t, 3, func(t *testing.T, f fixture) {
		var running atomic.Int32
		var requests sync.WaitGroup
		for i := range 400 {
			requests.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i/4)*time.Millisecond)
				defer cancel()
				ticket, err := f.Admit(ctx, "a")
				if err != nil {
					return
				}
				defer f.claim(admission{ticket: ticket})()
				if n := running.Add(1); n > 3 {
					t.Errorf("%d requests are running", n)
				}
				<-time.After(time.Millisecond)
				running.Add(-1)
			})
		}
		requests.Wait()
		f.expectUsage(0, 0)
	})
}

func TestSessionCookie(t *testing.T) {
	for _, c := range []struct{ header, names, want string }{
		{"theme=dark", "", ""},
		{"PHPSESSID=a%2Cb; PHPSESSID=second", "", "a,b"},
		{`json={"a":1}; PHPSESSID=100%`, "", "100%"},
		{"PHPSESSID=a; admin=b; shop=c", "missing shop admin", "c"},
	} {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Cookie", c.header)
		if got := SessionCookie(r, strings.Fields(c.names)...); got != c.want {
			t.Errorf("%q: got %q, want %q", c.header, got, c.want)
		}
	}
}

func TestServeHTTP_DoesNotWaitForBody(t *testing.T) {
	server := httptest.NewServer(newGate(1))
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprint(conn, "GET /try HTTP/1.1\r\nHost: gate\r\nContent-Length: 20000\r\n\r\n")
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, "204") {
		t.Errorf("got %q, %v; want status 204", line, err)
	}
}
