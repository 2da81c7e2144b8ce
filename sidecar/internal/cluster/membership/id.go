package membership

import "github.com/cespare/xxhash/v2"

// A node ID is a uint64. A server's ID is a hash of its name in the upper half, and zero in the
// lower half, which its replicas use to distinguish themselves. An agent's ID is random, with a
// nonzero lower half.
const replicaMask = 1<<32 - 1

// ServerID returns the node ID of the server with the given name. It is never zero. A Membership
// rejects names whose IDs collide.
func ServerID(name string) uint64 { return max(xxhash.Sum64String(name)&^replicaMask, replicaMask+1) }

// AgentID derives an agent's node ID from a random number.
func AgentID(random uint64) uint64 { return random | 1 }

// IsServer reports whether a node ID belongs to a server.
func IsServer(node uint64) bool { return node != 0 && node&replicaMask == 0 }

// ReplicaID derives the ID of a new replica on a server from a random number. Raft must never see
// an ID again after the replica has lost its state, and a server with a new disk cannot remember
// the IDs that it has used.
func ReplicaID(server, random uint64) uint64 { return server | max(random&replicaMask, 1) }

// ServerOf returns the server that hosts a replica.
func ServerOf(replica uint64) uint64 { return replica &^ replicaMask }
