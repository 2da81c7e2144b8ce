// Package server implements the connection loop shared by the client protocol and the Redis
// protocol: accepting, buffering, backpressure and graceful shutdown. A [Protocol] parses and
// executes the requests.
//
// # Guarantees
//
//   - An input buffer grows only as data is received, never because of a declared length. While a
//     partial request is pending, capacity beyond 4 KiB counts against the tenant's quota.
//   - Idle connections hold no buffers.
//   - Responses to pipelined requests are batched into writes of about [FlushSize] bytes.
//   - Clients that stall while sending or receiving are disconnected, unless the protocol exempts
//     them.
//   - During shutdown, every request that was received gets a response.
//
// # Concurrency
//
// Each connection has one goroutine that reads, executes and writes. With [Conn.ReadWhileBlocked],
// a second one reads for as long as a write is blocked.
package server
