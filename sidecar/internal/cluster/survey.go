package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// surveyTimeout is how long a node waits for the responses of the others.
const surveyTimeout = time.Second

// Survey returns one response for each known node, sorted by name. An agent delegates that to a
// server if it can, because agents are not connected to each other.
func (n *Node) Survey(ctx context.Context, q survey.Query) []survey.Response {
	if n.engine == nil {
		if responses := n.SurveyThrough(ctx, q, n.reachableServers()); responses != nil {
			return responses
		}
	}
	return n.gatherSurvey(ctx, q)
}

// SurveyThrough returns the survey of the first of the given other servers that responds, or nil.
func (n *Node) SurveyThrough(ctx context.Context, q survey.Query, servers []uint64) []survey.Response {
	ctx, cancel := context.WithTimeout(ctx, 2*surveyTimeout)
	defer cancel()
	for _, server := range servers {
		if responses, absence := n.fetchSurvey(ctx, server, surveyRequest{Query: q, AllNodes: true}); absence == "" {
			return responses
		}
	}
	return nil
}

func (n *Node) gatherSurvey(ctx context.Context, q survey.Query) []survey.Response {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	var nodes []transport.Address
	var vanished []transport.VanishedAgent
	if q.Endings == nil && !q.Profile {
		nodes = n.peers.Agents()
		vanished = n.peers.VanishedAgents()
	}
	for _, server := range n.peers.Members() {
		if server.ID != n.self {
			nodes = append(nodes, server.Address)
		}
	}
	all := make([]survey.Response, len(nodes), len(nodes)+1)
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() {
			responses, absence := n.fetchSurvey(ctx, node.ID, surveyRequest{Query: q})
			all[i] = survey.Response{Node: node.Name, Absence: absence}
			if absence == "" {
				all[i] = responses[0]
			}
		})
	}
	own := n.answerSurvey(ctx, q)
	calls.Wait()
	all = append(all, own)
	for _, agent := range vanished {
		all = append(all, survey.Response{Node: agent.Name, Absence: survey.Silent})
	}
	slices.SortStableFunc(all, func(a, b survey.Response) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

// fetchSurvey returns at least one response, or the reason why there is none.
func (n *Node) fetchSurvey(ctx context.Context, node uint64, request surveyRequest) (responses []survey.Response, _ survey.Absence) {
	encoded, err := n.call(ctx, node, command.AppendCBOR([]byte{requestSurvey}, &request))
	if err == nil {
		_, err = decodeMessage(encoded, &responses)
	}
	if err != nil || len(responses) == 0 {
		return nil, survey.Silent
	}
	return responses, ""
}

func (n *Node) answerSurvey(ctx context.Context, q survey.Query) survey.Response {
	response := n.host.Survey(q)
	response.Node = n.peers.Self().Name
	if q.Probe != nil {
		response.Probe = n.runProbe(ctx, *q.Probe)
	}
	if response.Profile != nil {
		response.Profile.Gossip = n.peers.Self().Gossip
		response.Profile.Peer = n.peers.Self().Addr
	}
	return response
}

func (n *Node) serveSurvey(ctx context.Context, body []byte) ([]byte, error) {
	var request surveyRequest
	if _, err := decodeMessage(body, &request); err != nil {
		return nil, err
	}
	if request.AllNodes {
		return command.AppendCBOR(nil, new(n.gatherSurvey(ctx, request.Query))), nil
	}
	return command.AppendCBOR(nil, &[]survey.Response{n.answerSurvey(ctx, request.Query)}), nil
}

// runProbe tests the paths that this node would need to a future server.
func (n *Node) runProbe(ctx context.Context, p survey.Probe) *survey.ProbeResult {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout/2)
	defer cancel()
	var result survey.ProbeResult
	var tests sync.WaitGroup
	tests.Go(func() { result.ReachesPeerPort = transport.ReachesProbeListener(ctx, p.Peer, p.ID) })
	if n.engine != nil {
		tests.Go(func() { result.ReachesGossipPort = transport.ReachesProbeListener(ctx, p.Gossip, p.ID) })
		tests.Go(func() { result.HasDatagram = n.peers.AwaitProbe(ctx, p.ID) })
		tests.Go(func() { transport.SendProbe(ctx, p.Gossip, p.ID+n.peers.Self().Name) })
	}
	tests.Wait()
	result.IsServer = n.engine != nil
	return &result
}
