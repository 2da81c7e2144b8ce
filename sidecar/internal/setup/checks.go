package setup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// runningServers returns the names of the servers that have responded to the survey.
func (v *visitor) runningServers() []string { return slices.Sorted(maps.Keys(v.profiles)) }

// checkVersions requires releases that work together, and that can tell their settings.
func (v *visitor) checkVersions(own string) (err error) {
	for _, name := range v.runningServers() {
		switch profile := v.profiles[name]; {
		case profile == nil:
			err = errors.Join(err, fmt.Errorf("%s runs a release older than 0.3.0; finish the upgrade of the servers first", name))
		case !areConsecutive(own, profile.Version):
			err = errors.Join(err, fmt.Errorf("%s runs version %s, and this host has %s; install the cluster's version here", name, profile.Version, own))
		}
	}
	return err
}

func areConsecutive(a, b string) bool {
	var major, minor [2]int
	for i, version := range []string{a, b} {
		if _, err := fmt.Sscanf(version, "%d.%d", &major[i], &minor[i]); err != nil {
			return a == b
		}
	}
	return major[0] == major[1] && max(minor[0], minor[1])-min(minor[0], minor[1]) <= 1
}

// checkPeerPorts tests the paths that every node needs.
func (v *visitor) checkPeerPorts(ctx context.Context) error {
	return v.forEachServer(func(name string, p *survey.Profile) error { return v.checkServer(ctx, name, p.Peer) })
}

// forEachServer runs a test for all running servers concurrently, because a closed port takes a timeout.
func (v *visitor) forEachServer(test func(name string, p *survey.Profile) error) error {
	names := v.runningServers()
	errs := make([]error, len(names))
	var tests sync.WaitGroup
	for i, name := range names {
		tests.Go(func() { errs[i] = test(name, v.profiles[name]) })
	}
	tests.Wait()
	return errors.Join(errs...)
}

// probeRounds keeps a lost packet or a busy host from looking like a closed port.
const probeRounds = 3

// checkServerPorts tests the further paths that a server at the given address needs.
func (v *visitor) checkServerPorts(ctx context.Context, address serverAddress) (err error) {
	p := survey.Probe{ID: rand.Text(), Gossip: address.gossip(), Peer: address.peer()}
	listener, err := address.listen(p.ID)
	if err != nil {
		return err
	}
	defer listener.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, profile := range v.profiles {
		go transport.SendProbe(ctx, profile.Gossip, p.ID)
	}
	for range probeRounds {
		if err = errors.Join(v.checkGossipPorts(ctx), v.probe(ctx, p, listener)); err == nil {
			break
		}
	}
	return err
}

func (v *visitor) checkGossipPorts(ctx context.Context) error {
	return v.forEachServer(func(name string, p *survey.Profile) error {
		nc, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", p.Gossip)
		if err != nil {
			return closedPort("this host", name, "TCP", p.Gossip)
		}
		return nc.Close()
	})
}

func (v *visitor) probe(ctx context.Context, p survey.Probe, listener *transport.ProbeListener) error {
	responses, err := v.survey(ctx, survey.Query{Probe: &p})
	for _, r := range responses {
		profile := v.profiles[r.Node]
		if r.Probe == nil && profile != nil && r.Absence != "" {
			err = errors.Join(err, fmt.Errorf("%s has not responded to the test of the ports; run this command again", r.Node))
		}
		if r.Probe == nil { // an agent that is down, or of release 0.2
			continue
		}
		if isThisHost := !r.Probe.IsServer && r.Node == v.peers.Self().Name; isThisHost {
			continue
		}
		if !r.Probe.ReachesPeerPort {
			err = errors.Join(err, closedPort(r.Node, "this host", "TCP", p.Peer))
		}
		if !r.Probe.IsServer || profile == nil {
			continue
		}
		if !r.Probe.ReachesGossipPort {
			err = errors.Join(err, closedPort(r.Node, "this host", "TCP", p.Gossip))
		}
		if !listener.HasDatagramFrom(r.Node) {
			err = errors.Join(err, closedPort(r.Node, "this host", "UDP", p.Gossip))
		}
		if !r.Probe.HasDatagram {
			err = errors.Join(err, closedPort("this host", r.Node, "UDP", profile.Gossip))
		}
	}
	return err
}
