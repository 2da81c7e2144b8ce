// Package locks waits for locks, wakes waiters, renews leases, and releases the locks of clients
// that have gone. The store decides which client gets a lock.
//
// # Model
//
// A [Client] is one connection of a process. Bound locks belong to the client that took them. They
// are renewed after a third of their lease: named locks indefinitely, session locks for
// lock.max_hold. They are released when the client closes, when its PHP request ends, or when it
// cancels the request that acquired them.
//
// The waiters of a lock form a first-in, first-out queue. Only the first waiter asks the executor.
// It asks at once when the lock is released on this host. Otherwise it asks after 10 ms, and then
// at intervals that double up to 100 ms. So a waiter also gets a lock that was released on another
// host, or whose wake-up was lost.
//
// # Guarantees
//
//   - A waiter whose client has gone is removed from the queue. If it gets the lock at that
//     moment, the lock is released.
//   - On this host, no client gets a lock before the clients that already wait for it. There is
//     one exception: a waiter whose time is up asks once more before it gives up.
//   - The length of a queue is not limited. No waiter is refused because the queue is long.
//
// # Does not guarantee
//
//   - An order between waiters on different hosts.
//   - That a session lock lasts longer than lock.max_hold.
//
// # Locks of this package
//
// Locker.mu and Client.mu are never held at the same time. Neither is held during a call to the
// executor.
package locks
