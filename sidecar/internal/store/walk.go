package store

import (
	"runtime"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// atOnce is how many entries a command looks at before it releases the shard. This takes some
// microseconds.
const atOnce = 256

// walk is a command that looks at many entries. It regularly lets other commands use the shard and
// the processor, so that a long listing does not delay them.
type walk struct {
	*shard // its mutex is held
	c      *command.Header
	seen   int // entries since the last pause
}

// each calls visit for each shard that the command covers, until visit returns false. It holds the
// shard's mutex during the call.
func (s *Store) each(c command.Command, visit func(*walk) bool) {
	w := &walk{c: c.Head()}
	for _, t := range s.of(c.Head()) {
		for i := range command.ShardsOf(c).All() {
			w.shard = &t.shards[i]
			w.mu.Lock()
			refreshTime(c.Head(), i)
			more := visit(w) && w.next()
			w.mu.Unlock()
			if !more {
				return
			}
		}
	}
}

// next counts an entry and reports whether to go on. After atOnce entries it releases the shard for
// a moment. A range over a map may continue after that, but everything else that the caller has
// read from the shard may be outdated.
func (w *walk) next() bool {
	if w.seen++; w.seen < atOnce {
		return true
	}
	w.seen = 0
	w.mu.Unlock()
	defer w.mu.Lock()
	return pause(w.c)
}

// pause lets other goroutines run and reports whether the command is still wanted. The caller must
// hold no shard.
func pause(c *command.Header) bool {
	if c.Yield != nil {
		return c.Yield()
	}
	runtime.Gosched()
	return true
}
