package php

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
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

// The kernel can close a killed daemon's connections before its listener, which then accepts the
// retries of the waiters.
func TestKill_WaitersOnNewConnectionsResumeWaiting(t *testing.T) {
	check.Slow(t)
	const kills, waiters = 6, 8
	for _, client := range []string{"extension", "packages"} {
		t.Run(client, func(t *testing.T) {
			cfg := leaseConfig(longLease, dataSetting)
			cfg.workers = 1 + waiters
			cfg.pool = []string{"pm.max_requests=1"}
			s := startSite(t, cfg)
			query := client + "=" + s.copyPackages()
			failed := 0
			for range kills {
				v := s.visitor()
				first := v.hold("count.php")
				var queue []<-chan *harness.Response
				for range waiters {
					queue = append(queue, v.getAsync("hold_locks.php", query, "name="+v.id))
				}
				s.awaitStatus("waiters", waiters)
				s.Kill()
				s.Start()
				first.finish().MustBeOK(t)
				for _, response := range queue {
					<-response
				}
				var session struct{ N int }
				harness.Must(t, json.Unmarshal([]byte(v.readSession(t)), &session))
				failed += 1 + waiters - session.N
			}
			require(t, failed == 0, "%d of %d waiters failed", failed, kills*waiters)
		})
	}
}

// restartLease is long enough for a restart on a busy machine.
const restartLease = 5 * time.Second

func leaseConfig(lease time.Duration, settings string) siteConfig {
	return siteConfig{
		workers: 8, daemon: settings + fmt.Sprintf("lock.lease = '%v'\nlock.max_hold = '2h'\n", lease),
		ini: []string{fmt.Sprint("coatcheck.lock_lease=", lease.Seconds())},
	}
}

// holdWithEachClient returns two paused requests that each hold a session and a named lock. One uses
// the extension, and the other the pure PHP client.
func (s *site) holdWithEachClient(query ...string) (held []heldLocks) {
	packages := s.copyPackages()
	for _, client := range []string{"extension=1", "packages=" + packages} {
		v := s.visitor()
		request := v.hold("hold_locks.php", append(query, client, "name="+v.id)...)
		held = append(held, heldLocks{name: v.id, session: request, named: request})
	}
	return held
}

// finishUndisturbed asserts that a request of holdWithEachClient still excludes the clients of other,
// and that it can write its session.
func (h heldLocks) finishUndisturbed(t *testing.T, other *site) {
	t.Helper()
	h.requireBusy(t, other)
	response := h.session.finish().MustBeOK(t)
	require(t, response.Fields["result"] == "held", "the named lock was lost: %s", response)
	require(t, h.acquire(t, other) == 2, "the holder's write was lost")
}

// checkRestartKeepsLiveHolders restarts s, and contends through other. The PHP requests send
// nothing, and nobody requests their locks, until the lease of s has run out.
func checkRestartKeepsLiveHolders(t *testing.T, s, other *site, lease time.Duration) {
	held := s.holdWithEachClient()
	command := exec.Command(harness.Binary, "lock", "run", "cron", "--socket", s.Socket(), "--", "cat")
	input, err := command.StdinPipe()
	harness.Must(t, err)
	cron := harness.StartProcess(t, s.Path("cron.log"), command)
	harness.Eventually(t, harness.Timeout, "lock run holds its lock", func() (bool, string) {
		locks := other.AdminGet("/v1/locks")
		return strings.Contains(locks, `"cron"`), locks
	})
	s.Restart()
	s.Kill()
	s.Start()
	heldLocks{name: "cron"}.requireNamedBusy(t, other, lease+time.Second)
	for _, h := range held {
		h.finishUndisturbed(t, other)
	}
	harness.Must(t, input.Close())
	code, exited := cron.Wait()
	require(t, exited && code == 0, "lock run exited with %d: %s", code, cron.Tail())
}

// checkRestartReleasesEndedHolders is the counterpart for a site whose lease is longLease.
func checkRestartReleasesEndedHolders(t *testing.T, s, other *site) {
	killedWhileDown := s.holdWithEachClient()
	killedLater := s.holdWithEachClient()
	endedLater := s.holdWithEachClient("abandon=1")
	s.Kill()
	for _, h := range killedWhileDown {
		h.session.kill(syscall.SIGKILL)
	}
	s.Start()
	for _, h := range killedWhileDown {
		require(t, h.acquire(t, other) == 1, "the killed request's write was stored")
	}
	for _, h := range killedLater {
		h.requireBusy(t, other)
		h.session.kill(syscall.SIGKILL)
		require(t, h.acquire(t, other) == 1, "the killed request's write was stored")
	}
	for _, h := range endedLater { // their workers live on
		h.requireBusy(t, other)
		h.session.finish().MustBeOK(t)
		require(t, h.acquire(t, other) == 2, "the holder's write was lost")
	}
}

func TestRestart_KeepsLocksOfLiveHolders(t *testing.T) {
	t.Parallel()
	lease := restartLease
	if harness.IsAgentRun() {
		lease *= 2 // the restart includes elections
	}
	s := startSite(t, leaseConfig(lease, dataSetting))
	checkRestartKeepsLiveHolders(t, s, s, lease)
}

func TestRestart_ReleasesLocksOfEndedHolders(t *testing.T) {
	t.Parallel()
	s := startSite(t, leaseConfig(longLease, dataSetting))
	checkRestartReleasesEndedHolders(t, s, s)
}

func TestRestart_OfServerKeepsLocksOfLiveHolders(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	harness.RequirePHP(t)
	cfg := leaseConfig(2*restartLease, harness.SocketGroupSetting()) // its groups need elections too
	cluster := harness.StartCluster(t, cfg.daemon)
	s := &site{t: t, Daemon: cluster.Servers[0]}
	s.startPool(cfg)
	checkRestartKeepsLiveHolders(t, s, startSite(t, siteConfig{cluster: cluster}), 2*restartLease)
}
