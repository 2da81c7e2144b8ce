package cluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	mrand "math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	lease         = 3 * time.Second        // lock lease, renewed by the client's node
	thinkTime     = 40 * time.Millisecond  // mean pause between operations, per peer node
	siteThinkTime = 100 * time.Millisecond // the same for a site, per attached host
	ms            = time.Millisecond
)

// outcome classifies the result of an operation.
type outcome int

const (
	stored      outcome = iota // the write was acknowledged
	busy                       // the lock wait timed out
	unavailable                // the request was not executed
	superseded                 // the write was rejected because the lock had passed to another client
	unknownOpen
	unknownCommit
	daemonDown // the node's daemon is not running
	unexpected // any other result, which fails the test
	numOutcomes
)

var outcomeNames = [numOutcomes]string{
	"stored", "busy", "unavailable", "superseded", "unknown open",
	"unknown commit", "daemon down", "unexpected",
}

func (o outcome) String() string { return outcomeNames[o] }

// operation records one lock, increment and release cycle. Times are relative to the start of the
// workload.
type operation struct {
	node                                   int
	invoked, granted, releasing, completed time.Duration
	fencingToken                           int64
	read, wrote                            int
	outcome                                outcome
	detail                                 string
}

// session is a counter and its history. One client on each of its nodes increments it.
type session struct {
	id          string
	nodes       []*node
	leader      *node // the leader of its group at creation
	viaPHP      bool  // clients go through php-fpm
	isSetNXLock bool  // id names a SETNX lock, which has no counter

	label    string        // groups sessions in log output
	maxStall time.Duration // allowed unavailability during a fault; zero means unbounded

	mu      sync.Mutex
	history []operation // in completion order; guarded by mu
}

// newSessions creates n sessions. The cluster must be otherwise idle; see leaderOf.
func (cl *cluster) newSessions(n int, nodes ...*node) []*session {
	sessions := make([]*session, n)
	for i := range sessions {
		id := randomHex()
		sessions[i] = &session{id: id, nodes: nodes, leader: cl.leaderOf(id)}
	}
	return sessions
}

// withMaxStall labels sessions and bounds their unavailability during a fault.
func withMaxStall(maxStall time.Duration, label string, all []*session) []*session {
	for _, s := range all {
		s.maxStall = maxStall
		s.label = label
	}
	return all
}

func randomHex() string {
	b := make([]byte, 16)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// workload is a set of concurrent clients and their recorded histories.
type workload struct {
	t        testing.TB
	cluster  *cluster
	base     time.Duration // start time on CLOCK_MONOTONIC
	sessions []*session
	hosts    map[*node]*clientHost // every node that has had clients

	// thinkTime is the mean pause between a client's operations, as a time.Duration. It grows with
	// the number of hosts, so that the total load does not.
	thinkTime atomic.Int64
}

// clientHost holds the clients that use one node.
type clientHost struct {
	cancel   context.CancelFunc
	clients  sync.WaitGroup
	canaries []canary // acknowledged; written by one client
}

// startWorkload starts clients for the given sessions, plus SETNX, PHP and canary clients on every
// node. It waits until all sessions make progress.
func (cl *cluster) startWorkload(sessions ...*session) *workload {
	cl.t.Helper()
	for range 8 {
		sessions = append(sessions, &session{id: randomHex(), nodes: cl.nodes, isSetNXLock: true})
	}
	if cl.config.php {
		for range 3 {
			sessions = append(sessions, &session{id: randomHex(), nodes: cl.nodes, viaPHP: true})
		}
	}
	w := cl.newWorkload(sessions)
	w.thinkTime.Store(int64(thinkTime) * int64(len(cl.nodes)-1))
	for _, n := range cl.nodes {
		w.startClients(n)
	}
	w.awaitProgress()
	return w
}

// startSite starts a workload that resembles a site behind a load balancer: every session is used
// on every attached host, mostly through PHP. Initially the agents are attached.
func (cl *cluster) startSite(maxStall time.Duration) *workload {
	cl.t.Helper()
	var sessions []*session
	for i := range 16 {
		sessions = append(sessions, &session{id: randomHex(), viaPHP: i < 8, isSetNXLock: i >= 13})
	}
	w := cl.newWorkload(withMaxStall(maxStall, "the site", sessions))
	w.attach(cl.agents...)
	w.awaitProgress()
	return w
}

func (cl *cluster) newWorkload(sessions []*session) *workload {
	return &workload{t: cl.t, cluster: cl, base: monotonic(), sessions: sessions, hosts: make(map[*node]*clientHost)}
}

// attached returns the hosts that a site currently uses.
func (w *workload) attached() []*node { return slices.Clone(w.sessions[0].nodes) }

func (w *workload) setAttached(nodes []*node) {
	for _, s := range w.sessions {
		s.nodes = nodes
	}
	w.thinkTime.Store(int64(siteThinkTime) * int64(max(1, len(nodes))))
}

// attach sends a site's traffic to additional hosts.
func (w *workload) attach(nodes ...*node) {
	w.setAttached(append(w.attached(), nodes...))
	for _, n := range nodes {
		w.startClients(n)
	}
}

// detach stops sending a site's traffic to hosts, and waits for their in-flight operations.
func (w *workload) detach(nodes ...*node) {
	w.stopClients(nodes...)
	w.setAttached(without(w.attached(), nodes...))
}

// startClients starts a canary client on a node, and one for each session that uses the node.
func (w *workload) startClients(n *node) {
	ctx, cancel := context.WithCancel(context.Background())
	host := &clientHost{cancel: cancel}
	w.hosts[n] = host
	w.t.Cleanup(func() { w.stopClients(n) }) // before the node, which may be newer than the workload
	for i, s := range w.sessions {
		if slices.Contains(s.nodes, n) {
			random := mrand.New(mrand.NewPCG(seed, uint64(100*i+n.index)))
			c := &workloadClient{workload: w, session: s, node: n}
			host.clients.Go(func() { c.run(ctx, random) })
		}
	}
	host.clients.Go(func() { host.canaries = w.writeCanaries(ctx, n) })
}

// stopClients stops the clients of nodes and waits for their in-flight operations.
func (w *workload) stopClients(nodes ...*node) {
	for _, n := range nodes {
		w.hosts[n].cancel()
	}
	for _, n := range nodes {
		w.hosts[n].clients.Wait()
	}
}

// maxPause returns the longest pause between a client's operations.
func (w *workload) maxPause() time.Duration { return 2 * time.Duration(w.thinkTime.Load()) }

// monotonic returns the time of CLOCK_MONOTONIC, as PHP's hrtime does.
func monotonic() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		panic(err) // every kernel has this clock
	}
	return time.Duration(now.Nano())
}

// stop stops all clients and waits for their in-flight operations.
func (w *workload) stop() { w.stopClients(slices.Collect(maps.Keys(w.hosts))...) }

// now returns the time since the workload started.
func (w *workload) now() time.Duration { return monotonic() - w.base }

// runFor lets the workload run for d.
func (w *workload) runFor(d time.Duration) { <-time.After(d) }

// awaitProgress waits until every session completes a new successful operation on each of its
// nodes, except the excluded ones.
func (w *workload) awaitProgress(excluded ...*node) {
	w.t.Helper()
	from := w.now()
	harness.Eventually(w.t, waitTimeout, "all sessions make progress on all nodes", func() (bool, string) {
		for _, s := range w.sessions {
			for _, n := range s.nodes {
				if slices.Contains(excluded, n) {
					continue
				}
				if last, served := s.storedSince(from, n.index); !served {
					return false, fmt.Sprintf("session %s on %s: %s", s.id[:6], n, last)
				}
			}
		}
		return true, ""
	})
}

// storedSince reports whether an operation invoked on the node since from has succeeded. It also
// describes the node's latest operation.
func (s *session) storedSince(from time.Duration, node int) (last string, served bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.history) - 1; i >= 0; i-- {
		op := &s.history[i]
		if op.node != node {
			continue
		}
		if last == "" {
			last = fmt.Sprintf("%+v", *op)
		}
		if op.completed <= from || op.outcome == stored && op.invoked >= from {
			return last, op.completed > from
		}
	}
	return last, false
}

// runFault injects a fault, waits for progress on all but the dead nodes, and checks that no
// session stalled for longer than its maxStall.
func (w *workload) runFault(fault string, inject func(), dead ...*node) {
	w.t.Helper()
	from := w.now()
	inject()
	w.awaitProgress(dead...)
	to := w.now()
	stalls := make(map[string][]time.Duration)
	for _, s := range w.sessions {
		if s.maxStall == 0 {
			continue
		}
		stall := s.longestStall(from, to)
		stalls[s.label] = append(stalls[s.label], stall)
		if stall > s.maxStall {
			w.t.Errorf("%s: a key of %s stalled for %v, want at most %v", fault, s.label, stall, s.maxStall)
		}
	}
	for label, durations := range stalls {
		slices.Sort(durations)
		w.t.Logf("%s: stalls on keys of %s: max %v, median %v", fault, label,
			durations[len(durations)-1].Round(ms), median(durations).Round(ms))
	}
	w.t.Logf("%s: %s", fault, formatOutcomes(w.countOutcomes(from)))
}

// runWithoutFailures is like runFault for a planned event, during which every request must succeed.
// Only SETNX, which does not wait, may find its lock busy.
func (w *workload) runWithoutFailures(event string, run func()) {
	w.t.Helper()
	from := w.now()
	w.runFault(event, run)
	for _, s := range w.sessions {
		s.mu.Lock()
		for _, op := range s.history {
			if op.invoked >= from && op.outcome != stored && (op.outcome != busy || !s.isSetNXLock) {
				w.t.Errorf("%s: a request failed: %+v", event, op)
			}
		}
		s.mu.Unlock()
	}
	checkReady(w.attached()...)
}

// longestStall returns the longest interval between from and to without a successful operation.
func (s *session) longestStall(from, to time.Duration) (longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := from
	for _, op := range s.history {
		if op.outcome == stored && op.completed > from && op.completed < to {
			longest = max(longest, op.completed-last)
			last = op.completed
		}
	}
	return max(longest, to-last)
}

// countOutcomes counts the operations completed since the given time, except on excluded nodes.
func (w *workload) countOutcomes(since time.Duration, excluded ...*node) (n [numOutcomes]int) {
	for _, s := range w.sessions {
		s.mu.Lock()
		for i := range s.history {
			op := &s.history[i]
			if op.completed >= since && !slices.Contains(excluded, w.cluster.nodes[op.node]) {
				n[op.outcome]++
			}
		}
		s.mu.Unlock()
	}
	return n
}

func formatOutcomes(n [numOutcomes]int) string {
	var all []string
	for o, n := range n {
		if n > 0 {
			all = append(all, fmt.Sprint(outcome(o), " ", n))
		}
	}
	return strings.Join(all, ", ")
}

// workloadClient operates on one session over one connection.
type workloadClient struct {
	workload *workload
	session  *session
	node     *node
	conn     *client.Client // nil while disconnected
}

func (c *workloadClient) run(ctx context.Context, random *mrand.Rand) {
	defer c.disconnect()
	pause := time.NewTimer(time.Duration(random.Int64N(int64(c.workload.maxPause()))))
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-pause.C:
		}
		op := operation{node: c.node.index, invoked: c.workload.now()}
		if c.session.viaPHP {
			c.node.incrementViaPHP(c.session.id, c.workload.base, &op)
		} else {
			c.runCycle(time.Duration(random.IntN(4))*ms, &op)
		}
		op.completed = c.workload.now()
		c.session.mu.Lock()
		c.session.history = append(c.session.history, op)
		c.session.mu.Unlock()
		if op.outcome != stored && op.outcome != busy && op.outcome != superseded {
			c.disconnect() // the daemon then releases any held lock
		}
		pause.Reset(time.Duration(random.Int64N(int64(c.workload.maxPause()))) + time.Millisecond)
	}
}

func (c *workloadClient) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// runCycle acquires the lock, holds it for holdTime, increments the counter and releases the lock.
// It records the result in op.
func (c *workloadClient) runCycle(holdTime time.Duration, op *operation) {
	// Longer than both the extension's timeout and the lock wait.
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if c.conn == nil {
		conn, err := client.Dial(ctx, c.node.Socket(), "test")
		if err != nil {
			op.outcome = daemonDown
			op.detail = err.Error()
			return
		}
		c.conn = conn
	}
	token, acquireMethod, releaseMethod := randomHex(), "session.open", "session.commit"
	acquire := harness.Params("id", c.session.id, "token", token, "lease_ms", lease.Milliseconds(),
		"wait_ms", 5000)
	if c.session.isSetNXLock {
		acquireMethod, releaseMethod = "kv.setnx", "kv.del_if_eq"
		acquire = harness.Params("key", c.session.id, "value", token, "ttl_ms", lease.Milliseconds())
	}
	op.invoked = c.workload.now()
	resp, err := c.conn.Call(ctx, acquireMethod, acquire)
	op.granted = c.workload.now()
	if err != nil {
		op.outcome = classifyError(err, unknownOpen)
		op.detail = err.Error()
		return
	}
	release := harness.Params("key", c.session.id, "value", token)
	if c.session.isSetNXLock {
		if resp != true {
			op.outcome = busy
			return
		}
		// SETNX locks have no fencing token. Grant times provide the same ordering.
		op.fencingToken = int64(op.granted)
	} else {
		opened, _ := resp.(map[string]any)
		op.fencingToken = toInt64(opened["fencing_token"])
		op.read, err = parseCounter(opened["data"])
		if err != nil || opened["locked"] != true || op.fencingToken < 0 {
			op.outcome = unexpected
			op.detail = fmt.Sprintf("%v, %v", opened, err)
			return
		}
		op.wrote = op.read + 1
		release = harness.Params("id", c.session.id, "token", token, "fencing_token", op.fencingToken,
			"data", []byte(strconv.Itoa(op.wrote)), "ttl_ms", 3_600_000, "release", true)
	}
	c.conn.Idle(ctx, holdTime)
	op.releasing = c.workload.now()
	if resp, err = c.conn.Call(ctx, releaseMethod, release); err != nil {
		op.outcome = classifyError(err, unknownCommit)
		op.detail = err.Error()
	} else if done, _ := resp.(map[string]any); !c.session.isSetNXLock && done["stored"] != true {
		op.outcome = unexpected
		op.detail = fmt.Sprint(resp)
	}
}

// toInt64 converts a decoded integer. It returns -1 for any other type.
func toInt64(n any) int64 {
	switch n := n.(type) {
	case int64:
		return n
	case uint64:
		return int64(n)
	}
	return -1
}

// parseCounter parses session data. An empty session counts as zero.
func parseCounter(data any) (int, error) {
	text := fmt.Sprintf("%s", data)
	if data == nil || text == "" {
		return 0, nil
	}
	return strconv.Atoi(text)
}

// classifyError maps an error to an outcome. It returns the unknown argument if the request may
// have been executed.
func classifyError(err error, unknown outcome) outcome {
	var e *client.Error
	if !errors.As(err, &e) {
		return unknown // connection closed or timed out
	}
	switch {
	case e.Code == client.Busy:
		return busy
	case e.Code == client.Unavailable:
		return unavailable
	case e.Code == client.Unreachable:
		return unknown
	case e.Code == client.Refused && harness.Detail(e, "reason") == "superseded":
		return superseded
	}
	return unexpected
}
