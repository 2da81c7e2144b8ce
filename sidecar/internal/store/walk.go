package store

import (
	"runtime"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// yieldInterval is the number of entries that a command visits before it unlocks the shard, which
// bounds the critical section to microseconds.
const yieldInterval = 256

// walker iterates over shard entries and yields periodically, so that a long listing does not
// starve other commands.
type walker struct {
	*shard  // locked
	header  *command.Header
	visited int // entries since the last yield
}

// forEachShard locks and visits each shard that the command covers, until visit returns false.
func (s *Store) forEachShard(c command.Command, visit func(*walker) bool) {
	w := &walker{header: c.Head()}
	for _, t := range s.selectTenants(c.Head()) {
		for i := range command.ShardsOf(c).All() {
			w.shard = &t.shards[i]
			w.mu.Lock()
			refreshTime(c.Head(), i)
			more := visit(w) && w.advance()
			w.mu.Unlock()
			if !more {
				return
			}
		}
	}
}

// advance counts a visited entry and reports whether to continue. Every yieldInterval entries it
// briefly unlocks the shard. Map iteration remains valid, but anything else that the caller read
// from the shard may be stale.
func (w *walker) advance() bool {
	w.visited++
	if w.visited < yieldInterval {
		return true
	}
	w.visited = 0
	w.pause()
	defer w.resume()
	return yieldCommand(w.header)
}

// pause unlocks the shard, and keeps its maps from being rebuilt until resume.
func (w *walker) pause() {
	w.pausedWalkers++
	w.mu.Unlock()
}

func (w *walker) resume() {
	w.mu.Lock()
	w.pausedWalkers--
}

// yieldCommand lets other goroutines run. It returns false if the command was canceled. The caller
// must not hold a shard mutex.
func yieldCommand(c *command.Header) bool {
	if c.Yield != nil {
		return c.Yield()
	}
	runtime.Gosched()
	return true
}
