// Package transport finds the hosts of a cluster and carries bytes between them. It does not interpret
// the bytes, and does not decide which hosts are members: package cluster does.
//
// # Model
//
// Gossip (memberlist) finds hosts and reports which ones are alive. It carries nothing else. A host
// enters the address book when it has proved over a peer connection that it belongs to the cluster.
// Each host keeps its own book in its data directory, and finds the others by it after a restart.
//
// Two hosts have one TCP connection, which the host with the lower id makes. Questions are
// numbered, so many can be open at a time. A message is like a question without an answer.
//
//	dial, TLS 1.3 with certificates on both sides     proves that the peer belongs to the cluster
//	hello (its address, the wanted id)           >    the peer names itself
//	                                             <    welcome (the same), or a refusal
//	question 1, question 2, message              >
//	                                             <    answer 2, answer 1
//
// # Authentication
//
// With a secret alone, all hosts derive the same certificate authority from it, and each host makes
// its own certificate at each start. With certificate files, the certificate must come from the
// authority in tls_ca and name the cluster. The key that encrypts gossip is derived from the secret
// in both cases, so a secret is always needed.
//
// The node id is not in the certificate. A peer sends it in its hello, over the connection that its
// certificate has authenticated. So node ids do not protect members from each other: a host that
// has the secret, or a certificate of the cluster, is fully trusted.
//
// # Guarantees
//
//   - A host with another secret, cluster id, certificate authority or protocol version can't join,
//     ask or answer. Frames that were recorded, changed, reflected or forwarded to another host are
//     refused.
//   - Call returns ErrNotSent only if the peer did not serve the question and never will.
//   - The messages on one connection are received one after another, in the order in which they
//     were sent. When a connection is lost, some messages may be lost with it.
//   - Memory is not allocated from a length field alone. Queues, frames and the number of questions
//     served at a time are bounded.
//
// # Does not guarantee
//
//   - That Alive is correct: gossip needs 5 to 50 seconds to notice a dead host. An attacker who
//     can send packets to the gossip port can replay old ones, which memberlist corrects within
//     seconds. Gossip decides only Alive and the address to connect to.
//   - That a secret which people can remember is safe: any client that connects sees the
//     certificate, and can test guesses against it offline. `coatcheck cluster secret` makes a
//     secret that can't be guessed.
//
// The package holds no lock while it calls a Handler or memberlist.
package transport
