package cluster

import (
	"context"
	"math/rand/v2"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// HoldReadLeases makes the node keep a near cache coherent, whose lease expiries are on the clock
// now. It must be called before Start.
func (n *Node) HoldReadLeases(cache readlease.Cache, now clock.Func) {
	n.leases = readlease.NewHolder(readlease.HolderConfig{ID: rand.Uint64(), Cache: cache, Clock: now, Send: n.sendLeaseRequest})
}

// ReadLeaseOf returns the result of [readlease.Holder.LeaseOf]. It requires HoldReadLeases.
func (n *Node) ReadLeaseOf(group int) uint64 { return n.leases.LeaseOf(group) }

// ReturnReadLeases disables the near cache permanently, and tells the servers. It ignores errors,
// because a server that is not told waits for the leases to expire.
func (n *Node) ReturnReadLeases() {
	if n.leases == nil {
		return
	}
	release := n.leases.Stop()
	if n.engine != nil {
		n.engine.ReadLeases().Handle(n.self, release)
	}
	ctx, cancel := context.WithTimeout(context.Background(), readlease.Duration)
	defer cancel()
	request := command.AppendCBOR([]byte{requestRelease}, release)
	var calls sync.WaitGroup
	for _, server := range n.connectedServers() {
		calls.Go(func() { _, _ = n.call(ctx, server, request) })
	}
	calls.Wait()
}

func (n *Node) renewReadLeases() {
	if n.leases == nil {
		return
	}
	servers := n.connectedServers()
	if n.engine != nil {
		servers = append(servers, n.self)
	}
	n.leases.Tick(servers)
}

func (n *Node) sendLeaseRequest(server uint64, request *readlease.Request) {
	if server == n.self {
		n.engine.ReadLeases().Handle(n.self, request)
	} else {
		n.peers.Send(server, topicLeaseRequest, command.AppendCBOR(nil, request))
	}
}

func (n *Node) sendLeaseResponse(node uint64, response *readlease.Response) {
	if node == n.self {
		n.leases.Handle(n.self, response)
	} else {
		n.peers.Send(node, topicLeaseResponse, command.AppendCBOR(nil, response))
	}
}

func (n *Node) receiveLeaseRequest(from uint64, body []byte) error {
	var request readlease.Request
	if _, err := decodeMessage(body, &request); err != nil || n.engine == nil {
		return err
	}
	n.engine.ReadLeases().Handle(from, &request)
	return nil
}

func (n *Node) receiveLeaseResponse(from uint64, body []byte) error {
	var response readlease.Response
	if _, err := decodeMessage(body, &response); err != nil || n.leases == nil {
		return err
	}
	n.leases.Handle(from, &response)
	return nil
}
