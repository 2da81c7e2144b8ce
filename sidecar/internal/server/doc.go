// Package server has the connections of both protocols: it accepts them, reads messages, writes
// answers, and ends them. A [Protocol] finds the messages in what was read, and answers them.
//
// # Guarantees
//
//   - A connection's buffer grows only when data has arrived. What is above 4 KiB counts against
//     the tenant's quota, and an idle connection has no buffer.
//   - Answers to messages that arrived together are sent in one write, unless they are large.
//   - A client that does not finish a message, or does not read its answers, is disconnected.
//   - When the server closes, each message that it has read is answered.
//
// # Concurrency
//
// One goroutine for each connection reads, answers and writes. While it waits for the client, it is
// not in its turn (see [tenant.Scheduler]).
package server
