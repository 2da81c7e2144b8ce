// Package transport provides node discovery and authenticated messaging within a cluster. Payloads
// are opaque, and membership decisions are left to package cluster.
//
// # Model
//
// Gossip (memberlist) is used only for discovery and failure detection. A node is added to the
// address book once it has authenticated over a peer connection. Each node persists its address
// book in its data directory and uses it to reconnect after a restart.
//
// Each pair of nodes shares one TCP connection, dialed by the node with the lower ID. It carries
// one-way messages and concurrent requests, which are matched to responses by request ID.
//
//	dialer                                  listener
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
// CA in tls_ca and name the cluster. The secret is required in both modes because the gossip
// encryption key is derived from it.
//
// Node IDs are exchanged after the TLS handshake and are not bound to certificates. Any node that
// can authenticate is therefore fully trusted and could impersonate another.
//
// # Guarantees
//
//   - A node with a different secret, cluster ID, CA or protocol version cannot join or exchange
//     requests. Replayed, modified, reflected and redirected frames are rejected.
//   - Call returns ErrNotSent only if the request was not and never will be executed.
//   - Messages on one connection are delivered sequentially and in order. They may be lost when the
//     connection fails.
//   - Send queues, frame sizes and concurrent requests are bounded. A forged length field cannot
//     force a large allocation.
//
// # Limitations
//
//   - Alive can be stale: gossip takes 5 to 50 seconds to detect a failure. An attacker with access
//     to the gossip port can replay packets, which memberlist refutes within seconds. Gossip
//     affects only Alive and which address is dialed.
//   - A weak secret is open to offline dictionary attacks because any client can obtain the derived
//     certificate. Use `coatcheck cluster secret` to generate a strong one.
//
// # Concurrency
//
// No lock is held during calls to a Handler or to memberlist.
package transport
