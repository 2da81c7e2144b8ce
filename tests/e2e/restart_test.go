package e2e

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// One request holds its session across each restart, while others are queued for that session and
// other visitors use their own.
func TestRestart_LosesNoRequestsOrUpdates(t *testing.T) {
	for _, socketActivated := range []bool{false, true} {
		t.Run(fmt.Sprint("socket_activated=", socketActivated), func(t *testing.T) {
			const restarts, waiters = 4, 3
			s := startSite(t, siteConfig{
				workers: 10, socketActivated: socketActivated, daemon: "data = 'DIR/data'\n",
				// Recycle workers, so that some connect for the first time during a restart.
				pool: []string{"pm.max_requests=10"},
			})
			others := s.startWorkload(4, 1, "count")
			slow := s.visitor()
			for range restarts {
				first := slow.hold("call_in_session.php")
				var queue []<-chan *harness.Response
				for range waiters {
					queue = append(queue, slow.getAsync("count.php"))
				}
				s.awaitStatus("waiters", waiters)
				s.Restart()
				s.awaitStatus("waiters", waiters) // the waiters have reconnected
				first.finish().MustBeOK(t)
				for _, response := range queue {
					(<-response).MustBeOK(t)
				}
				others.awaitIncrements(50)
			}
			others.stopAndVerify(t)
			require(t, len(others.failed)+others.killed+others.superseded == 0,
				"requests of other visitors failed: %v", others.failed)
			want := fmt.Sprintf(`{"n":%d}`, restarts*(1+waiters))
			require(t, slow.readSession(t) == want, "session = %s, want %s", slow.readSession(t), want)
		})
	}
}
