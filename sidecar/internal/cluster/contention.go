package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
)

// contentionTimeout is how long a server waits for the samples of the other nodes.
const contentionTimeout = time.Second

// CollectContention merges the samples of all nodes. An agent delegates that to a server, because
// agents are not connected to each other.
func (n *Node) CollectContention(ctx context.Context, q contention.Query) contention.Sample {
	if n.engine != nil {
		return n.gatherContention(ctx, q)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*contentionTimeout)
	defer cancel()
	for _, server := range n.reachableServers() {
		if sample, err := n.fetchContention(ctx, server, contentionRequest{Query: q, AllNodes: true}); err == nil {
			return sample
		}
	}
	sample := n.host.Contention(q)
	sample.Missing = []string{"all other nodes"}
	return sample
}

func (n *Node) gatherContention(ctx context.Context, q contention.Query) contention.Sample {
	ctx, cancel := context.WithTimeout(ctx, contentionTimeout)
	defer cancel()
	names := make(map[uint64]string)
	for _, server := range n.peers.Members() {
		names[server.ID] = server.Name
	}
	for _, agent := range n.peers.Agents() {
		names[agent.ID] = agent.Name
	}
	delete(names, n.self)

	merged := n.host.Contention(q)
	for _, agent := range n.peers.VanishedAgents() {
		merged.Merge(contention.Sample{Missing: []string{agent.Name}})
	}
	var mu sync.Mutex // guards merged
	var calls sync.WaitGroup
	for id, name := range names {
		calls.Go(func() {
			sample, err := n.fetchContention(ctx, id, contentionRequest{Query: q})
			if err != nil {
				sample = contention.Sample{Missing: []string{name}}
			}
			mu.Lock()
			defer mu.Unlock()
			merged.Merge(sample)
		})
	}
	calls.Wait()
	return merged
}

func (n *Node) fetchContention(ctx context.Context, node uint64, request contentionRequest) (sample contention.Sample, err error) {
	encoded, err := n.call(ctx, node, command.AppendCBOR([]byte{requestContention}, &request))
	if err != nil {
		return sample, err
	}
	_, err = decodeMessage(encoded, &sample)
	return sample, err
}

func (n *Node) serveContention(ctx context.Context, body []byte) ([]byte, error) {
	var request contentionRequest
	if _, err := decodeMessage(body, &request); err != nil {
		return nil, err
	}
	if request.AllNodes {
		return command.AppendCBOR(nil, new(n.gatherContention(ctx, request.Query))), nil
	}
	return command.AppendCBOR(nil, new(n.host.Contention(request.Query))), nil
}
