// Package redis serves the Redis protocol, RESP2 and RESP3, on a listener. It accepts
// connections, authenticates clients, turns commands into store commands, and answers as Redis
// does. docs/reference/redis.md lists the commands and the differences from Redis. The package's only state
// is that of its connections, the passwords that it has checked, and the known scripts.
//
// # Model
//
// Some commands are planned: plan lists the store commands that are needed, and reply writes the
// answer from their results. Other commands (HELLO, SCAN, INFO) run at once. Planned commands make
// MULTI simple: the plans of all queued commands form one batch, and then each command writes its
// own reply.
//
// Scripts are not interpreted. Each known script stands for one atomic store command, and is
// planned like a command. The spacing in a script does not matter.
//
// A database is a bucket whose name is the database's number. Database 0 is the bucket with the
// empty name. Clients of the Unix socket use that bucket too, unless they name another one.
//
// # Concurrency
//
// One goroutine per connection reads commands, runs them and writes the answers.
//
// # Guarantees
//
//   - The tenant is that of the authenticated user. If no users are configured, it is the
//     tenant of the endpoint.
//   - Clients can't reach sessions and locks.
//   - A connection's buffers grow only when data has arrived. The size of a command, the size
//     of a reply, and the memory for the unfinished commands of all connections of a tenant are
//     limited. A client that does not read its answers is disconnected.
//   - Clients that have not authenticated can't use up the connections of others, neither by
//     being idle nor by opening many connections. If they try out passwords, this delays only
//     passwords that the daemon has not checked since its start.
//   - A long command stops when its client has gone or the server closes.
//   - Answers to commands that arrived together are sent in one write, unless they are large.
package redis
