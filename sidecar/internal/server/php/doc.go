// Package php serves the client protocol (docs/reference/protocol.md) on a Unix socket. It accepts
// connections, asks the kernel for the client's process and user, turns requests into store
// commands, and writes the answers. It makes no decisions about keys or locks, and its only state
// is that of its connections.
//
// # Concurrency
//
// One goroutine per connection reads requests, runs them and writes the answers. Only a request
// that has to wait (for a busy lock, or in kv.wait) gets its own goroutine. So the connection's
// goroutine continues to read, and notices at once when the client disconnects.
//
// # Guarantees
//
//   - The socket determines the tenant. A client can't choose another one.
//   - A connection's buffer grows only when data has arrived, and holds one frame at most.
//   - Answers to requests that arrived together are sent in one write, unless they are large.
//   - When a connection ends, its waits are cancelled and its bound locks are released.
package php
