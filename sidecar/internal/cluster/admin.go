package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Operator requests work on any node, which forwards them to the responsible server. Their errors
// wrap membership.ErrRejected, command.ErrUnavailable or command.ErrOutcomeUnknown.

// adminPollInterval separates the attempts of an operator request.
const adminPollInterval = 50 * time.Millisecond

// Status is a server's view of the cluster.
type Status struct {
	replica.Status `cbor:"1,keyasint"`

	Addresses map[string]string `cbor:"2,keyasint,omitempty"` // peer addresses, by server name
	Agents    []Agent           `cbor:"3,keyasint,omitempty"` // those that are connected, sorted by name

	Vanished []transport.VanishedAgent `cbor:"4,keyasint,omitempty"`
}

// Agent identifies a connected agent. Only its ID is unique.
type Agent struct {
	ID   uint64 `cbor:"1,keyasint"`
	Name string `cbor:"2,keyasint"`
	// Version is empty if the agent has disconnected meanwhile.
	Version string `cbor:"3,keyasint,omitempty"`
}

// Status returns the view of this server or, on an agent, of the first server that responds.
func (n *Node) Status(ctx context.Context) (Status, error) {
	response, err := n.callAnyServer(ctx, adminRequest{Status: true})
	return response.Status, err
}

// Bootstrap founds a cluster of the named servers; see replica.Engine.Bootstrap. It does not wait for
// servers that are unreachable. The replicas spread to all servers afterwards.
func (n *Node) Bootstrap(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return membership.Reject("name at least one server")
	}
	ctx, cancel := context.WithTimeout(ctx, replica.RequestTimeout)
	defer cancel()
	request := adminRequest{Bootstrap: names}
	response, err := n.callAnyServer(ctx, request)
	for err == nil && response.NextServer != 0 {
		if !waitForNextPoll(ctx) {
			return fmt.Errorf("%w: not all servers have confirmed the bootstrap yet", command.ErrOutcomeUnknown)
		}
		response, err = n.callServer(ctx, response.NextServer, request)
	}
	return err
}

// ChangeMembership returns once the change is committed. The replicas move afterwards. It waits
// briefly for an added server to connect.
func (n *Node) ChangeMembership(ctx context.Context, change membership.Change) error {
	// The timeout applies between attempts. Canceling one would hide its cause in an unknown outcome.
	retryCtx, cancel := context.WithTimeout(ctx, replica.RequestTimeout)
	defer cancel()
	var unknownErr error
	for {
		route := n.routes.Route(replica.MembershipGroup)
		if route.NoQuorum && unknownErr == nil {
			return membership.Reject("group %d has no leader; restore its quorum first", replica.MembershipGroup)
		}
		attempt := n.newAttempt("", 1<<replica.MembershipGroup, n.deadlineOf(ctx))
		_, err := n.callServer(ctx, route.Leader, adminRequest{Change: &change, Attempt: attempt})
		switch {
		case errors.Is(err, command.ErrOutcomeUnknown):
			n.attempts.abandon(attempt)
			unknownErr = err
		case !errors.Is(err, command.ErrUnavailable):
			return err
		}
		if !waitForNextPoll(retryCtx) {
			return cmp.Or(unknownErr, err)
		}
	}
}

// verifyStallTimeout is how long Verify waits for the next group to finish.
const verifyStallTimeout = time.Minute

// Verify compares the replicas of every group, and repairs those in the minority. It returns one
// result per group. Groups without a leader are incomplete, as are those unfinished when ctx is done
// or the verification stalls.
func (n *Node) Verify(ctx context.Context) []replica.Verification {
	token := rand.Uint64() | 1
	return n.collectVerifications(ctx, n.routes.IsAvailable, func(ctx context.Context, finished []int) (results []replica.Verification) {
		request := adminRequest{Verify: token, Verified: finished}
		for _, server := range n.reachableServers() {
			if response, err := n.callServer(ctx, server, request); err == nil { // otherwise its groups stay pending
				results = append(results, response.Verifications...)
			}
		}
		return results
	})
}

// VerifyProgress returns how many groups have finished in the call of Verify that advanced last.
func (n *Node) VerifyProgress() int { return int(n.verifiedGroups.Load()) }

// collectVerifications polls until every available group has a result.
func (n *Node) collectVerifications(
	ctx context.Context, isAvailable func(group int) bool, poll func(ctx context.Context, finished []int) []replica.Verification,
) []replica.Verification {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stallTimer := time.AfterFunc(verifyStallTimeout, cancel)
	defer stallTimer.Stop()
	n.verifiedGroups.Store(0)
	results := make([]replica.Verification, membership.Groups)
	var finished []int
	for group := range results {
		results[group] = replica.Verification{Group: group, Verdict: replica.VerdictIncomplete}
	}
	isPending := func(v replica.Verification) bool { return !slices.Contains(finished, v.Group) && isAvailable(v.Group) }
	for slices.ContainsFunc(results, isPending) && waitForNextPoll(ctx) {
		for _, v := range poll(ctx, finished) {
			switch {
			case v.Group < 0 || v.Group >= len(results):
			case !slices.Contains(finished, v.Group):
				results[v.Group] = v
				finished = append(finished, v.Group)
				n.verifiedGroups.Store(int64(len(finished)))
				stallTimer.Reset(verifyStallTimeout)
			case v.Verdict > results[v.Group].Verdict:
				// A new leader repeats the comparison after a repair, which must not hide the finding.
				results[v.Group] = v
			}
		}
	}
	return results
}

// AcceptDataLoss resumes the groups that await an operator, and returns their number. It then drops the
// cache of all groups, because a lost write may have invalidated an entry anywhere, as that of a tag
// does. If that fails, the next call on this node tries again.
func (n *Node) AcceptDataLoss(ctx context.Context) (resumed int, err error) {
	resumed, err = n.resumeGroups(ctx)
	if resumed > 0 || errors.Is(err, command.ErrOutcomeUnknown) {
		n.hasStaleCache.Store(true)
	}
	if err != nil || !n.hasStaleCache.Load() {
		return resumed, err
	}
	if err := n.dropCache(ctx); err != nil {
		return resumed, membership.Reject("the groups have resumed, but the cache may still have stale entries: %v; "+
			"once all groups are available and all servers are upgraded, run this command again on this node", err)
	}
	n.hasStaleCache.Store(false)
	return resumed, nil
}

const (
	// dropCacheLimit keeps the records of one command small.
	dropCacheLimit = 2000
	// dropCacheTimeout is how long a shard may stay unavailable. A resumed group needs an election first.
	dropCacheTimeout = 15 * time.Second
)

func (n *Node) dropCache(ctx context.Context) error {
	for shard := 0; shard < command.Shards; {
		drop := &command.DropCache{Shard: shard, Limit: dropCacheLimit}
		deadline := time.Now().Add(dropCacheTimeout)
		_, err := n.Do(ctx, drop)
		for err != nil && !errors.Is(err, command.ErrIncompatible) && time.Now().Before(deadline) && waitForNextPoll(ctx) {
			_, err = n.Do(ctx, drop)
		}
		if err != nil {
			return err
		}
		if drop.Response.Count < dropCacheLimit {
			shard++
		}
	}
	return nil
}

// resumeGroups calls replica.Engine.AcceptDataLoss on all reachable servers. If no group resumes because
// members are unreachable, it says so.
func (n *Node) resumeGroups(ctx context.Context) (resumed int, err error) {
	servers := n.reachableServers()
	if len(servers) == 0 {
		return 0, errNoServer
	}
	for _, server := range servers {
		response, callErr := n.callServer(ctx, server, adminRequest{AcceptDataLoss: true})
		resumed += response.Resumed
		err = errors.Join(err, callErr)
	}
	if resumed > 0 || err != nil {
		return resumed, err
	}
	status, err := n.Status(ctx)
	for _, group := range status.Leaderless {
		if len(group.Unknown) > 0 {
			return 0, membership.Reject("group %d may still have a quorum, because %s did not report on it; "+
				"start all servers, with an empty data directory if theirs is lost, and try again",
				group.Group, strings.Join(group.Unknown, ", "))
		}
	}
	return 0, err
}

func waitForNextPoll(ctx context.Context) bool {
	select {
	case <-time.After(adminPollInterval):
		return true
	case <-ctx.Done():
		return false
	}
}

// reachableServers returns the responsive servers of this node's cluster, itself first.
func (n *Node) reachableServers() []uint64 {
	if n.engine == nil {
		return n.routes.Reachable()
	}
	return slices.Concat([]uint64{n.self}, n.routes.Reachable())
}

// callAnyServer returns the response of the first server that executes or rejects a request.
func (n *Node) callAnyServer(ctx context.Context, request adminRequest) (response adminResponse, err error) {
	err = errNoServer
	for _, server := range n.reachableServers() {
		response, err = n.callServer(ctx, server, request)
		if err == nil || errors.Is(err, membership.ErrRejected) {
			break
		}
	}
	return response, err
}

func (n *Node) callServer(ctx context.Context, server uint64, request adminRequest) (response adminResponse, err error) {
	if server == n.self {
		return n.executeAdmin(request)
	}
	encoded, err := n.call(ctx, server, command.AppendCBOR([]byte{requestAdmin}, &request))
	if err != nil {
		return response, fmt.Errorf("server %s: %w", n.nameOf(server), classifyCallError(err))
	}
	kind, body := splitKind(encoded)
	if kind != responseExecuted {
		return response, decodeError(kind, body)
	}
	if _, err := decodeMessage(body, &response); err != nil {
		return response, fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	return response, nil
}

func (n *Node) serveAdmin(body []byte) ([]byte, error) {
	var request adminRequest
	if _, err := decodeMessage(body, &request); err != nil {
		return nil, err
	}
	response, err := n.executeAdmin(request)
	if err != nil {
		return encodeError(err), nil
	}
	return command.AppendCBOR([]byte{responseExecuted}, &response), nil
}

func (n *Node) executeAdmin(request adminRequest) (response adminResponse, err error) {
	if err := n.engine.CheckStarted(); err != nil {
		return response, err
	}
	if request.Attempt != nil {
		if err := n.engine.CheckAttempt(request.Attempt); err != nil {
			return response, err
		}
	}
	switch {
	case request.Status:
		response.Status = n.localStatus()
	case len(request.Bootstrap) > 0:
		response.NextServer, err = n.engine.Bootstrap(request.Bootstrap)
	case request.Change != nil:
		err = n.engine.ChangeMembership(*request.Change)
	case request.Verify != 0:
		response.Verifications = n.engine.Verify(request.Verify, request.Verified)
	case request.AcceptDataLoss:
		response.Resumed = n.engine.AcceptDataLoss()
	default:
		err = fmt.Errorf("%w: unknown operator request", command.ErrIncompatible)
	}
	return response, err
}

func (n *Node) localStatus() Status {
	status := Status{Status: n.engine.Status(), Addresses: make(map[string]string), Vanished: n.peers.VanishedAgents()}
	for _, m := range n.peers.Members() {
		status.Addresses[m.Name] = m.Addr
	}
	for _, agent := range n.peers.Agents() {
		status.Agents = append(status.Agents, Agent{ID: agent.ID, Name: agent.Name, Version: n.peers.VersionOf(agent.ID)})
	}
	slices.SortStableFunc(status.Agents, func(a, b Agent) int { return cmp.Compare(a.Name, b.Name) })
	return status
}
