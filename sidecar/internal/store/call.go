package store

import (
	"runtime"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Call is what an executor lends to the store for one command. Each field is optional.
type Call struct {
	// Clock refreshes the command's Now once a shard is locked. A delayed renewal therefore cannot move
	// a deadline backwards, and a command that spans shards checks each entry against the clock that set
	// its deadline. Sweeps, flushes and eviction do not refresh Now, so the caller must still set it
	// unless the command has a single key.
	Clock command.ShardClock
	// AdmittedAt is when a cluster's leader checked its lease for the command, in milliseconds on the
	// server's own clock. It determines from which groups the command may evict.
	AdmittedAt int64
	// Yield is as in command.Call.
	Yield func() bool
	// Section is a lock that the caller holds to keep the command's records together. The store releases
	// it while it evicts for a command that has not changed anything yet.
	Section sync.Locker
}

// execution is a store during one call.
type execution struct {
	*Store
	Call
}

// refreshTime sets Now to the time of a shard that the caller has locked.
func (call Call) refreshTime(c *command.Header, shard int) {
	if call.Clock != nil {
		c.Now = call.Clock(shard)
	}
}

// timeOf is like refreshTime, but returns the time.
func (call Call) timeOf(c *command.Header, shard int) int64 {
	if call.Clock == nil {
		return c.Now
	}
	return call.Clock(shard)
}

// yield lets other goroutines run. It returns false if the command was canceled. The caller must not
// hold a shard mutex.
func (call Call) yield() bool {
	if call.Yield != nil {
		return call.Yield()
	}
	runtime.Gosched()
	return true
}
