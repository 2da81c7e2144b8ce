package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	visitorID = "secret-session-id"
	pageTTL   = 600_000 // ms
)

// webHost is an agent in a synctest bubble, whose repetitions can be kept from the leader.
type webHost struct {
	t             *testing.T
	agent, leader *Executor
	registry      *prometheus.Registry
	log           *check.Log
	isCutOff      atomic.Bool
	reachableAt   time.Time // no commit arrives earlier

	mu         sync.Mutex
	requestIDs map[command.RequestID]bool // of all commits that the agent has tried to send
}

func runWebHost(t *testing.T, test func(*webHost)) {
	synctest.Test(t, func(t *testing.T) {
		h := &webHost{t: t, leader: newLeader(t), registry: prometheus.NewRegistry(), requestIDs: make(map[command.RequestID]bool)}
		cfg := ExecutorConfig{Self: agentID, Call: h.call, Runtime: bubbleRuntime{}, Host: Host{Metrics: h.registry}}
		cfg.Log, h.log = check.NewLog()
		h.agent = NewExecutor(cfg)
		for group := range membership.Groups {
			h.agent.setLeader(group, membership.ServerID(leaderName), firstTerm)
		}
		h.do(h.leader, &command.SessionCommit{Header: sessionHeader(visitorID), Value: []byte("data"), TTLMillis: pageTTL / 2})
		test(h)
		h.agent.FinishBackgroundCommits(t.Context())
	})
}

func sessionHeader(id string) command.Header { return command.ForKey(testKeyspace, []byte(id)) }

func (h *webHost) call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	c, err := command.DecodeRequest(request[1:])
	if err != nil {
		return nil, err
	}
	if commit, isCommit := c.(*command.SessionCommit); isCommit {
		h.mu.Lock()
		h.requestIDs[commit.RequestID] = true
		h.mu.Unlock()
		if (commit.KeepLongerTTL && h.isCutOff.Load()) || time.Now().Before(h.reachableAt) {
			return nil, transport.ErrNotSent
		}
	}
	return serve(ctx, h.leader, request)
}

func (h *webHost) do(ex *Executor, c command.Command) command.Result {
	h.t.Helper()
	r, err := ex.Do(h.t.Context(), c)
	check.Must(h.t, err)
	return r
}

func (h *webHost) open(ex *Executor, id, token string) *command.SessionOpen {
	h.t.Helper()
	open := &command.SessionOpen{Header: sessionHeader(id), Claim: command.Claim{Token: []byte(token), Lease: time.Minute}, Wait: time.Minute}
	h.do(ex, open)
	return open
}

// beginPage opens a session through the agent, and returns the touch that ends the page.
func (h *webHost) beginPage(id, token string) *command.SessionCommit {
	h.t.Helper()
	opened := h.open(h.agent, id, token).Response
	return &command.SessionCommit{
		Header: sessionHeader(id), Guard: command.Guard{Token: []byte(token), FencingToken: opened.FencingToken, Revision: opened.Revision},
		Touch: true, TTLMillis: pageTTL, Release: token != "", Background: token != "",
	}
}

// endWhileCutOff ends a page, whose repetition stays pending until reconnect.
func (h *webHost) endWhileCutOff(commit *command.SessionCommit) {
	h.t.Helper()
	h.isCutOff.Store(true)
	if r := h.do(h.agent, commit); !r.Applied {
		h.t.Fatalf("the page has ended with %+v", r)
	}
	time.Sleep(time.Second)
}

func (h *webHost) reconnect() {
	h.isCutOff.Store(false)
	time.Sleep(time.Second)
}

func (h *webHost) assertCount(outcome backgroundOutcome, want int) {
	h.t.Helper()
	synctest.Wait()
	one := prometheus.NewRegistry()
	one.MustRegister(h.agent.metrics.backgroundCommits.WithLabelValues(string(outcome)))
	if got := check.Metric(h.t, one, "coatcheck_cluster_background_commits_total"); got != float64(want) {
		h.t.Errorf("%s commits = %v, want %d", outcome, got, want)
	}
}

// assertSession checks what the visitor's next page finds on another host.
func (h *webHost) assertSession(data string, ttlMillis int64) {
	h.t.Helper()
	got := h.open(h.leader, visitorID, "next").Response
	if !got.Locked || string(got.Value) != data || got.ExpiresAt-testTime != ttlMillis {
		h.t.Errorf("locked = %v, data = %q, lifetime = %d ms; want %q and %d ms", got.Locked, got.Value, got.ExpiresAt-testTime, data, ttlMillis)
	}
}

func TestBackgroundCommit_HoldsLockUntilLeaderHasIt(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		h.endWhileCutOff(h.beginPage(visitorID, "token"))
		if h.open(h.leader, visitorID, "next").Response.Locked {
			t.Error("another request has overtaken the commit")
		}
		h.reconnect()
		h.assertSession("data", pageTTL)
		h.assertCount(outcomeCommitted, 1)
	})
}

func TestBackgroundCommit_KeepsItsRequestID(t *testing.T) {
	for _, token := range []string{"token", ""} {
		runWebHost(t, func(h *webHost) {
			h.endWhileCutOff(h.beginPage(visitorID, token))
			time.Sleep(10 * time.Second)
			h.reconnect()
			h.assertCount(outcomeCommitted, 1)
			if len(h.requestIDs) != 1 {
				t.Errorf("token %q: request IDs = %v, want one", token, h.requestIDs)
			}
		})
	}
}

func TestBackgroundCommit_DoesNotReferenceClientsBuffer(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		commit := h.beginPage(visitorID, "token")
		commit.Touch, commit.OnConflict, commit.Value, commit.Label = false, command.ConflictMerge, []byte("later"), []byte("user")
		h.endWhileCutOff(commit)
		for _, field := range [][]byte{commit.Key, commit.Token, commit.Value, commit.Label} {
			clear(field)
		}
		h.reconnect()
		h.assertSession("later", pageTTL)
		if label := h.open(h.leader, visitorID, "next").Response.Label; string(label) != "user" {
			t.Errorf("label = %q", label)
		}
	})
}

// A request without the lock stores data and a longer lifetime while the commit is under way.
func TestBackgroundCommit_GivesWayToLaterWrite(t *testing.T) {
	for name, isTouch := range map[string]bool{"touch": true, "bookkeeping": false} {
		t.Run(name, func(t *testing.T) {
			runWebHost(t, func(h *webHost) {
				commit := h.beginPage(visitorID, "token")
				if !isTouch {
					commit.Touch, commit.OnConflict, commit.Value = false, command.ConflictMerge, []byte("timestamp")
				}
				h.endWhileCutOff(commit)
				write := &command.SessionCommit{Header: sessionHeader(visitorID), Value: []byte("cart"), TTLMillis: 10 * pageTTL}
				h.do(h.leader, write)
				h.reconnect()
				h.assertSession("cart", 10*pageTTL)
			})
		})
	}
}

func TestBackgroundCommit_DoesNotUndoLogout(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		commit := h.beginPage(visitorID, "token")
		commit.Touch, commit.OnConflict, commit.Value = false, command.ConflictMerge, []byte("timestamp")
		h.endWhileCutOff(commit)
		h.do(h.leader, &command.SessionDestroy{Header: sessionHeader(visitorID)})
		h.reconnect()
		h.assertSession("", 0)
		h.assertCount(outcomeRejected, 1)
		if log := h.log.String(); log != "" {
			t.Errorf("log = %s", log)
		}
	})
}

func TestUnlockedTouch_AwaitsQuorumIfSessionExpiresSoon(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		h.do(h.leader, &command.SessionCommit{Header: sessionHeader(visitorID), Value: []byte("data"), TTLMillis: minBackgroundTimeout.Milliseconds()})
		h.do(h.agent, h.beginPage(visitorID, ""))
		h.assertCount(outcomeCommitted, 0)
		h.assertSession("data", pageTTL)
	})
}

func TestUnlockedTouch_ReportsSessionLostDuringOutage(t *testing.T) {
	for outage, failures := range map[time.Duration]int{0: 0, 2 * time.Second: 1} {
		runWebHost(t, func(h *webHost) {
			touch := h.beginPage(visitorID, "")
			h.do(h.leader, &command.SessionDestroy{Header: sessionHeader(visitorID)})
			h.reachableAt = time.Now().Add(outage)
			h.do(h.agent, touch)
			h.assertCount(outcomeFailed, failures)
			if log := h.log.String(); strings.Count(log, "failed to extend a session") != failures {
				t.Errorf("after an outage of %v, log = %q", outage, log)
			}
		})
	}
}

func TestBackgroundCommit_ReleasesLockOfMissingSession(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		h.do(h.agent, h.beginPage("missing", "token"))
		synctest.Wait()
		if !h.open(h.leader, "missing", "next").Response.Locked {
			t.Error("the lock is stuck")
		}
	})
}

func TestBackgroundCommit_PrecedesNextCommandOnItsSession(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		h.endWhileCutOff(h.beginPage(visitorID, "token"))
		start := time.Now()
		h.open(h.agent, "other", "token")
		_, err := h.agent.Do(h.t.Context(), &command.SessionExists{Header: sessionHeader(visitorID)})
		if elapsed := time.Since(start); !command.IsTransient(err) || elapsed != 4*time.Second {
			t.Errorf("while the commit is pending: error = %v after %v", err, elapsed)
		}

		time.AfterFunc(time.Second, func() { h.isCutOff.Store(false) })
		h.open(h.agent, visitorID, "token")
		time.Sleep(time.Minute)
		if h.open(h.leader, visitorID, "next").Response.Locked {
			t.Error("the late release has freed the lock that its token had acquired again")
		}
	})
}

func TestBackgroundCommit_PrecedesListingsOfItsTenant(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		h.endWhileCutOff(h.beginPage(visitorID, "token"))
		h.do(h.agent, &command.ListHeldLocks{Header: command.Header{Keyspace: command.Keyspace{Tenant: "other"}}, Limit: 10})
		time.AfterFunc(time.Second, func() { h.isCutOff.Store(false) })
		listing := &command.ListSessions{Header: command.Header{Keyspace: testKeyspace}, Limit: 10}
		h.do(h.agent, listing)
		if rows := listing.Response.Sessions; len(rows) != 1 || rows[0].Locked {
			t.Errorf("sessions = %+v, want one without a lock", rows)
		}
	})
}

func TestBackgroundCommit_FailsAfterItsTimeout(t *testing.T) {
	for lease, timeout := range map[time.Duration]time.Duration{time.Second: minBackgroundTimeout, time.Hour: time.Hour} {
		runWebHost(t, func(h *webHost) {
			commit := h.beginPage(visitorID, "token")
			commit.Lease = lease
			h.endWhileCutOff(commit)
			time.Sleep(timeout - 2*time.Second)
			h.assertCount(outcomeFailed, 0)
			time.Sleep(2 * time.Second)
			h.assertCount(outcomeFailed, 1)
			if log := h.log.String(); !strings.Contains(log, "failed to commit an unchanged session") || strings.Contains(log, visitorID) {
				t.Errorf("log = %s", log)
			}
			if pending := check.Metric(t, h.registry, "coatcheck_cluster_background_commits_pending"); pending != 0 {
				t.Errorf("%v commits are pending", pending)
			}
		})
	}
}

func TestBackgroundCommit_WaitsBeyondLimits(t *testing.T) {
	for name, backlog := range map[string][]int{"number": make([]int, maxBackgroundCommits), "bytes": {maxBackgroundBytes}} {
		t.Run(name, func(t *testing.T) {
			runWebHost(t, func(h *webHost) {
				for _, size := range backlog {
					finish, _ := h.agent.background.add(&command.SessionCommit{Value: make([]byte, size)})
					defer finish()
				}
				h.isCutOff.Store(true)
				if _, err := h.agent.Do(h.t.Context(), h.beginPage(visitorID, "")); err == nil {
					t.Error("a touch was acknowledged without a quorum or a repetition")
				}
				h.do(h.agent, h.beginPage(visitorID, "token"))
				h.assertSession("data", pageTTL)
				h.assertCount(outcomeOverLimit, 2)
			})
		})
	}
}

func TestBackgroundCommit_FailsImmediatelyWithoutQuorum(t *testing.T) {
	runWebHost(t, func(h *webHost) {
		running := h.beginPage("other", "token")
		h.endWhileCutOff(h.beginPage(visitorID, "token"))
		for h.agent.routes.CountUnavailable() == 0 {
			h.agent.routes.Tick()
		}
		start := time.Now()
		for _, c := range []command.Command{running, &command.SessionExists{Header: sessionHeader(visitorID)}} {
			if _, err := h.agent.Do(h.t.Context(), c); !errors.Is(err, command.ErrNoQuorum) || time.Since(start) > 0 {
				t.Errorf("%v: error = %v after %v", c.Op(), err, time.Since(start))
			}
		}
		time.Sleep(10 * time.Second)
		h.agent.setLeader(membership.GroupOfKey([]byte(visitorID)), membership.ServerID(leaderName), firstTerm)
		h.reconnect()
		h.assertSession("data", pageTTL)
	})
}

func TestFinishBackgroundCommits_WaitsUntilDeadline(t *testing.T) {
	for outage, outcome := range map[time.Duration]backgroundOutcome{time.Second: outcomeCommitted, time.Minute: outcomeFailed} {
		runWebHost(t, func(h *webHost) {
			h.endWhileCutOff(h.beginPage(visitorID, "token"))
			defer time.AfterFunc(outage, func() { h.isCutOff.Store(false) }).Stop()
			ctx, cancel := context.WithTimeout(h.t.Context(), 5*time.Second)
			defer cancel()
			start := time.Now()
			h.agent.FinishBackgroundCommits(ctx)
			h.assertCount(outcome, 1)
			if elapsed := time.Since(start); elapsed > 5*time.Second {
				t.Errorf("stopping took %v", elapsed)
			}
		})
	}
}
