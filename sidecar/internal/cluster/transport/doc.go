// Package transport provides node discovery and authenticated messaging within a cluster. Payloads
// are opaque, and membership decisions are left to package cluster.
//
// # Model
//
// A server's node ID is derived from its name, which its data directory pins. An address is only a
// hint: every known address of a disconnected server is dialed, and the handshake establishes who
// is there. Gossip (memberlist) only discovers addresses. A server enters the address book once it
// has authenticated, and the book is persisted for reconnecting after a restart.
//
// An agent has a new random ID at each start, and no listener or gossip. It dials its seeds and every
// server that a connected server reports. While it has no connection, it also dials the servers that it
// knew in earlier runs. Agents do not connect to each other.
//
// Each pair of nodes shares one TCP connection, dialed by the agent or by the server with the lower
// ID. It carries one-way messages and concurrent requests in both directions.
//
//	dialer                                  listener
//	challenge for the secret           <->
//	mutual TLS 1.3 handshake           <->
//	hello (address, expected node ID)   ->
//	                                   <-   welcome or rejection
//	request 1, request 2, message       ->
//	                                   <-   response 2, response 1
//
// # Authentication
//
// By default, all nodes derive the same CA from the shared secret, and each issues itself a
// certificate at startup. If certificate files are configured, a certificate must be signed by the
// CA in tls_ca and name the cluster. The secret is required in both modes because the keys of
// gossip and of the challenge are derived from it.
//
// The challenge comes first because TLS and memberlist buffer much before they authenticate. Limiting those
// connections would let a flood displace real peers, whereas thousands of pending challenges fit.
//
// A server's ID must match the name in its certificate. Certificates do not state a role, and with
// only a secret any node can issue itself any name, so every authenticated node is fully trusted.
//
// # Guarantees
//
//   - A node with a different secret, cluster ID, CA or protocol version cannot join or exchange
//     requests. Replayed, modified, reflected and redirected frames are rejected.
//   - Call returns ErrNotSent only if the request was not and never will be executed.
//   - Messages of one stream, and those of Send, are delivered in order. They may be lost when the
//     connection fails or its queue is full.
//   - A message of Send waits for at most 512 KiB of data, including what is in the network.
//   - Send queues, frame sizes and concurrent requests are bounded. A forged length field cannot
//     force a large allocation.
//   - A host without the secret never reaches TLS or memberlist's streams, and gets bounded memory.
//
// # Limitations
//
//   - A server that moves without closing its connections is rejected as a duplicate until they
//     time out, which takes 5 seconds.
//   - An attacker with access to the gossip port can replay packets. Gossip affects only which
//     addresses are dialed.
//   - A weak secret is open to offline dictionary attacks because any client can obtain a proof
//     of it. Use `coatcheck cluster secret` to generate a strong one.
//
// # Concurrency
//
// No lock is held during calls to a Handler or to memberlist.
package transport
