// Package cluster makes a daemon a node of a cluster. A server holds replicas and votes. An agent
// stores nothing. Both serve clients through an [Executor], which sends each command to the leader
// of its key's group.
//
//	cluster             routing, retries and batching of commands; operator requests
//	cluster/replica     a server's Raft groups, snapshot transfer and leader leases
//	cluster/readlease   the leases that keep near caches coherent
//	cluster/routing     the leader of each group, as known to a node
//	cluster/membership  servers, zones and placement
//	cluster/transport   discovery, TLS and peer connections
package cluster
