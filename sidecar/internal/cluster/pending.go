package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
)

// chunkSize is the size in bytes from which records go into another entry of the log.
const chunkSize = 1 << 20

// pending holds the records that the leader of a group has yet to propose. Each record has a
// number.
type pending struct {
	// steps is held during a command on several keys. Its records must be in one entry.
	steps sync.Mutex

	mu     sync.Mutex
	atomic bool    // a command on several keys is running; guarded by mu
	chunks []chunk // guarded by mu
	spare  []byte  // for the data of the next chunk; guarded by mu

	count atomic.Uint64 // number of the last record; written with mu held
	// last has the number of the last record of each shard. Written with mu held.
	last [shardsPerGroup]atomic.Uint64
}

// chunk is the payload of a log entry: see appendEntryRecord.
type chunk struct {
	data []byte
	last uint64 // number of its last record
}

func (p *pending) add(shard int, record []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.chunks)
	if n == 0 || len(p.chunks[n-1].data)+len(record) > chunkSize && !p.atomic {
		p.chunks = append(p.chunks, chunk{data: p.spare})
		p.spare = nil
		n++
	}
	c := &p.chunks[n-1]
	c.data = appendEntryRecord(c.data, record)
	c.last = p.count.Add(1)
	p.last[shard].Store(c.last)
}

// step runs f, whose records must be in one entry.
func (p *pending) step(f func()) {
	p.steps.Lock()
	defer p.steps.Unlock()
	p.mu.Lock()
	p.atomic = true
	p.mu.Unlock()
	f()
	p.mu.Lock()
	p.atomic = false
	p.mu.Unlock()
}

// take removes and returns the records to propose. It waits for the end of a command on several
// keys, which is soon.
func (p *pending) take() []chunk {
	p.steps.Lock()
	defer p.steps.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.chunks
	p.chunks = nil
	return all
}

// reuse takes the data of a chunk that is not needed any more.
func (p *pending) reuse(data []byte) {
	if cap(data) <= lazySize {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.spare = data[:0]
	}
}

// any reports whether there are records to propose.
func (p *pending) any() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.chunks) > 0
}

// putBack returns records that could not be proposed.
func (p *pending) putBack(chunks []chunk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.chunks = append(chunks, p.chunks...)
}

// waiting holds the answers that wait for a majority of the group.
type waiting struct {
	safe atomic.Uint64 // number of the last record that a majority has; written with mu held

	mu  sync.Mutex
	all []wait // guarded by mu
}

// wait is an answer that waits until a majority has the record with number last. If asked is not 0,
// it also waits until a majority has answered a heartbeat that was sent at that time or later.
type wait struct {
	last  uint64
	asked int64
	since int64 // ms
	t     *ticket
}

// ticket lets a command wait for several groups.
type ticket struct {
	left atomic.Int32 // number of groups that it still waits for
	err  atomic.Pointer[error]
	done chan struct{} // closed when left is 0

	// If it waits only for a record of one group, these are the group and the record's number.
	group *group
	last  uint64
}

func (t *ticket) end(err error) {
	if err != nil {
		t.err.CompareAndSwap(nil, &err)
	}
	if t.left.Add(-1) == 0 {
		close(t.done)
	}
}

// result returns nil if the answer is confirmed, else the reason.
func (t *ticket) result() error {
	if err := t.err.Load(); err != nil {
		return *err
	}
	return nil
}

// add adds a wait. It ends the wait at once if a majority has the record.
func (w *waiting) add(x wait) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if x.last <= w.safe.Load() && x.asked == 0 {
		x.t.end(nil)
	} else {
		w.all = append(w.all, x)
	}
}

// release ends the waits that are fulfilled. safe is the last record that a majority has. heard is
// when the last heartbeat was sent that a majority has answered.
func (w *waiting) release(safe uint64, heard int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	safe = max(w.safe.Load(), safe)
	w.safe.Store(safe)
	w.end(nil, func(x wait) bool { return x.last <= safe && x.asked <= heard })
}

// fail ends the waits for which ends returns true with an error.
func (w *waiting) fail(err error, ends func(wait) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end(err, ends)
}

// end ends the waits for which ends returns true. The caller holds mu.
func (w *waiting) end(err error, ends func(wait) bool) {
	w.all = slices.DeleteFunc(w.all, func(x wait) bool {
		if ends(x) {
			x.t.end(err)
			return true
		}
		return false
	})
}
