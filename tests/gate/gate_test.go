package gate

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/demoserver"
)

func TestBurst_LeavesWorkersForOtherVisitors(t *testing.T) {
	forEachServer(t, options{}, testBurst)
	t.Run("http2", func(t *testing.T) {
		s := startSite(t, options{})
		s.client = s.web.NewHTTP2Client()
		testBurst(t, s)
	})
}

func testBurst(t *testing.T, s *site) {
	const size = 30
	holder := s.block("alice", "before=session")
	burst := []*request{holder.request}
	for i := range size - 1 {
		// The visitor's own cookie parameter must not reach the gate.
		burst = append(burst, s.get(fmt.Sprintf("/slug-%d?before=session&cookie=x", i), "alice"))
	}
	s.AwaitMetric(waitersMetric, size-concurrency)
	s.AwaitMetric(claimsMetric, concurrency)
	s.get("/?before=session", "bob").expectOK()
	s.get("/", "").expectOK()

	holder.resume()
	counts := make(map[int]bool)
	for _, r := range burst {
		counts[r.expectOK().N] = true
	}
	if len(counts) != size {
		t.Errorf("%d of %d updates were stored", len(counts), size)
	}
	s.AwaitMetric(ticketsMetric, 0)
}

func TestTicket_IsHeldUntilRequestCompletes(t *testing.T) {
	forEachClaimant(t, options{}, func(t *testing.T, s *site) {
		for _, query := range []string{
			"", "after=exit", "after=exception", "after=fatal",
			"before=finish", "before=spawn", "before=spawn&after=fatal",
		} {
			t.Log("script:", query)
			b := s.block("alice", query)
			s.expectMetric(ticketsMetric, 1)
			b.resume()
			s.AwaitMetric(ticketsMetric, 0)
		}
		for _, query := range []string{"", "before=spawn"} {
			t.Log("kill -9:", query)
			harness.Must(t, syscall.Kill(s.block("alice", query).pid, syscall.SIGKILL))
			s.AwaitMetric(ticketsMetric, 0)
		}
		b := s.block("alice", "before=release")
		s.AwaitMetric(ticketsMetric, 0)
		b.resume()
		b.expectOK()
	})
}

func TestClientDisconnect(t *testing.T) {
	o := options{env: []string{"COATCHECK_GATE_CONCURRENCY=1"}}
	forEachServer(t, o, func(_ *testing.T, s *site) {
		running := s.block("alice", "")
		running.disconnect()
		for range 2 { // a disconnect must not make the web server bypass the gate
			queued := s.get("/", "alice")
			s.AwaitMetric(waitersMetric, 1)
			queued.disconnect()
			s.AwaitMetric(waitersMetric, 0)
		}
		s.expectMetric(ticketsMetric, 1)
		running.resume()
		s.AwaitMetric(ticketsMetric, 0)
		s.expectMetric(claimsMetric, 1)
	})
}

func TestWaitTimeout_DoesNotAdmit(t *testing.T) {
	o := options{env: []string{"COATCHECK_GATE_WAIT_TIMEOUT=100ms"}}
	forEachServer(t, o, func(_ *testing.T, s *site) {
		resume := s.occupySlots("alice")
		s.send("/", "alice", []byte("form")).expectStatus(http.StatusServiceUnavailable)
		var queued []*request
		for range 2 * workers {
			queued = append(queued, s.get("/", "alice"))
		}
		for _, r := range queued {
			r.expectStatus(http.StatusServiceUnavailable)
		}
		resume()
		s.get("/", "alice").expectOK()
	})
}

func TestTicket_IsIssuedOnlyForPHPRequests(t *testing.T) {
	forEachServer(t, options{}, func(t *testing.T, s *site) {
		for _, path := range []string{"/", "/rewritten/slug", "/app/", "/app"} {
			s.get(path, "alice").expectOK()
		}
		s.AwaitMetric(ticketsMetric, 0)
		s.expectMetric(admittedMetric, 4)

		s.get("/style.css", "alice").expectStatus(http.StatusOK)
		harness.Must(t, os.Remove(s.Path("www/index.php")))
		for _, path := range []string{"/missing.php", "/missing.png", "/missing/"} {
			s.get(path, "alice").expectStatus(http.StatusNotFound)
		}
		s.expectMetric(admittedMetric, 4)
	})
}

func TestAccelRedirect_NeedsOneSlot(t *testing.T) {
	s := startSite(t, options{env: []string{"COATCHECK_GATE_CONCURRENCY=1"}})
	s.get("/?after=redirect", "alice").expectOK()
	s.AwaitMetric(ticketsMetric, 0)
}

func TestQueuedRequest_ArrivesUnchanged(t *testing.T) {
	forEachServer(t, options{}, func(t *testing.T, s *site) {
		resume := s.occupySlots("alice")
		upload := s.send("/upload?a=1", "alice", make([]byte, 20<<20))
		s.AwaitMetric(waitersMetric, 1)
		resume()
		got := upload.expectOK()
		got.Ticket = ""
		want := output{Body: 20 << 20, URI: "/upload?a=1", Query: "a=1", Method: http.MethodPost}
		if got != want {
			t.Errorf("PHP saw %+v, want %+v", got, want)
		}
		s.AwaitMetric(ticketsMetric, 0)
	})
}

func TestCaddy_PreservesPathInfo(t *testing.T) {
	s := startSite(t, options{server: "caddy"})
	got := s.get("/index.php/a/b", "alice").expectOK()
	if got.PathInfo != "/a/b" || got.Ticket == "" {
		t.Errorf("PHP saw %+v, want path info /a/b and a ticket", got)
	}
}

func TestTicket_CannotBeSuppliedByVisitor(t *testing.T) {
	forEachServer(t, options{}, func(t *testing.T, s *site) {
		ticket := s.get("/", "alice").expectOK().Ticket
		s.AwaitMetric(claimsMetric, 1)
		for _, header := range []string{"Coatcheck-Ticket", "COATCHECK_GATE_TICKET"} {
			for _, session := range []string{"", "alice"} {
				if s.send("/", session, nil, header, ticket).expectOK().Ticket == ticket {
					t.Errorf("the header %s became the request's ticket", header)
				}
			}
		}
		harness.Must(t, os.Remove(s.Path("www/index.php")))
		for _, path := range []string{"/coatcheck/try", "/coatcheck/wait"} {
			s.get(path, "alice").expectStatus(http.StatusNotFound)
		}
	})
}

func TestFailOpen_DaemonKilled(t *testing.T) {
	forEachServer(t, options{}, func(t *testing.T, s *site) {
		resume := s.occupySlots("alice")
		queued := s.send("/", "alice", []byte("form"))
		s.AwaitMetric(waitersMetric, 1)
		s.Kill()
		for _, r := range []*request{queued, s.send("/", "alice", []byte("form"))} {
			if got := r.expectOK(); got.Body != len("form") || got.Method != http.MethodPost {
				t.Errorf("PHP saw %+v, want the POST request", got)
			}
		}
		resume()
	})
}

func TestFailOpen_DaemonUnresponsive(t *testing.T) {
	forEachServer(t, options{shortTimeout: true}, func(t *testing.T, s *site) {
		s.Pause(t)
		defer s.Resume()
		s.send("/", "alice", []byte("form")).expectOK()
	})
}

func TestClaim_FailureIsLoggedAndTicketExpires(t *testing.T) {
	o := options{
		env:   []string{"COATCHECK_GATE_CLAIM_TIMEOUT=100ms"},
		edits: []string{"ADDRESS unix:", "ADDRESS unix:/missing"},
	}
	forEachClaimant(t, o, func(t *testing.T, s *site) {
		ticket := s.get("/", "alice").expectOK().Ticket
		s.AwaitMetric("coatcheck_gate_expired_tickets_total", 1)
		log, err := os.ReadFile(s.Path("var/php.log"))
		harness.Must(t, err)
		if strings.Count(string(log), "failed to claim") != 1 || strings.Contains(string(log), ticket) {
			t.Errorf("want one failure without the ticket in PHP's log, got: %s", log)
		}
	})
}

func TestClaim_OverTCP(t *testing.T) {
	address := reserveAddress(t)
	o := options{
		env:   []string{"COATCHECK_GATE_ADDRESS=" + address},
		edits: []string{"unix:/run/coatcheck/gate.sock", address},
	}
	forEachClaimant(t, o, func(_ *testing.T, s *site) {
		b := s.block("alice", "")
		s.expectMetric(ticketsMetric, 1)
		b.resume()
		s.AwaitMetric(ticketsMetric, 0)
	})
}

// The claim cannot be a round trip: the gate sends nothing while a ticket is held.
func TestLockedRequest_TakesTwoRoundTrips(t *testing.T) {
	s := startSite(t, options{})
	const requests = 20
	for range requests {
		s.get("/?before=session", "alice").expectOK()
	}
	s.AwaitMetric(claimsMetric, requests)
	s.AwaitMetric(ticketsMetric, 0)
	before := countCalls(s)
	s.get("/", "alice").expectOK()
	s.get("/?before=session&ini[session.use_strict_mode]=1", "alice").expectOK()
	s.AwaitMetric(ticketsMetric, 0)
	if got := countCalls(s) - before; got != 2 {
		t.Errorf("a sessionless and a locked request made %v calls, want 2", got)
	}
}

// countCalls omits hello, which is pipelined with the first call of a connection.
func countCalls(s *site) (calls float64) {
	for name, value := range s.TryMetrics() {
		if strings.HasPrefix(name, "coatcheck_requests_total{") && !strings.Contains(name, `"hello"`) {
			calls += value
		}
	}
	return calls
}

func TestDemoServer_UsesGate(t *testing.T) {
	s := startSite(t, options{env: []string{"COATCHECK_GATE_WAIT_TIMEOUT=100ms"}})
	handler, err := demoserver.Open(demoserver.Config{
		FPMAddress:  "unix:" + s.Path("fpm.sock"),
		GateAddress: "unix:" + s.Path("gate.sock"),
		Docroot:     s.Path("www"),
	})
	harness.Must(t, err)
	t.Cleanup(func() { handler.Close() })
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()
	s.client.Transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		},
	}
	resume := s.occupySlots("alice")
	s.get("/", "alice").expectStatus(http.StatusServiceUnavailable)
	s.get("/style.css", "alice").expectStatus(http.StatusOK)
	resume()
	s.AwaitMetric(ticketsMetric, 0)
}

// reserveAddress returns a free port on a loopback address that other test packages do not use.
func reserveAddress(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.81.33:0")
	harness.Must(t, err)
	defer listener.Close()
	return listener.Addr().String()
}
