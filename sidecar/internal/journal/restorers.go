package journal

import (
	"runtime"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// restorers replay the store's records in parallel while the next records are read. Each one
// handles the records of some shards. The records of a cluster's log are replayed in their order.
type restorers struct {
	apply   func(record []byte) error
	log     ClusterLog // nil: its records are an error
	filling []batch    // next batch of each restorer
	work    []chan batch
	empty   chan batch // used batches, for reuse
	sent    sync.WaitGroup

	mu     sync.Mutex
	failed *Damage // the first record that could not be restored, without its file; guarded by mu
}

type batch struct {
	records []byte
	places  []place
}

// place is where a record ends in its batch, and where it begins in its file.
type place struct {
	end    int
	offset int64
}

// batchSize is the size in bytes at which a batch is sent. It is large enough to make the cost of
// sending small.
const batchSize = 128 << 10

// maxRestorers is the largest useful number of restorers: reading takes a third of the time of
// restoring.
const maxRestorers = 4

func newRestorers(apply func(record []byte) error, log ClusterLog) *restorers {
	n := min(runtime.GOMAXPROCS(0), maxRestorers)
	r := &restorers{apply: apply, log: log, filling: make([]batch, n), work: make([]chan batch, n), empty: make(chan batch, 4*n)}
	for i := range r.work {
		r.work[i] = make(chan batch, 2)
		go r.run(r.work[i])
	}
	return r
}

func (r *restorers) end() {
	for _, work := range r.work {
		close(work)
	}
}

func (r *restorers) run(work <-chan batch) {
	for b := range work {
		begin := 0
		for _, p := range b.places {
			if err := r.apply(b.records[begin:p.end]); err != nil {
				r.fail(&Damage{Offset: p.offset, What: err})
				break
			}
			begin = p.end
		}
		if cap(b.records) <= 2*batchSize {
			select {
			case r.empty <- batch{b.records[:0], b.places[:0]}:
			default:
			}
		}
		r.sent.Done()
	}
}

func (r *restorers) fail(d *Damage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed == nil || d.Offset < r.failed.Offset {
		r.failed = d
	}
}

func (r *restorers) restore(record []byte, offset int64) error {
	if IsLog(record) {
		if r.log == nil {
			return errOfCluster
		}
		return r.log.Restore(record)
	}
	shard := store.ShardOf(record)
	if shard < 0 { // no other record may be replayed at the same time
		r.wait()
		return r.apply(record)
	}
	i := shard % len(r.work)
	b := &r.filling[i]
	b.records = append(b.records, record...)
	b.places = append(b.places, place{len(b.records), offset})
	if len(b.records) >= batchSize {
		r.send(i)
	}
	return nil
}

func (r *restorers) send(i int) {
	if len(r.filling[i].places) == 0 {
		return
	}
	r.sent.Add(1)
	r.work[i] <- r.filling[i]
	select {
	case r.filling[i] = <-r.empty:
	default:
		r.filling[i] = batch{records: make([]byte, 0, batchSize+batchSize/2)}
	}
}

// wait returns when all records are restored, or the first one that could not be.
func (r *restorers) wait() *Damage {
	for i := range r.filling {
		r.send(i)
	}
	r.sent.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

// manyBytes is the journal size from which huge pages are worth the effort.
const manyBytes = 64 << 20

// UseHugePages asks the kernel to use pages of 2 MiB instead of 4 KiB for the next size bytes that
// the heap grows by. With small pages, the page faults can take more time than the work that fills
// the memory: 20 µs each were measured on a virtual machine.
//
// Go has no way to ask for huge pages, but it reuses freed memory. So this function allocates the
// size once, marks it, and frees it without touching it.
func UseHugePages(size int64) {
	room := make([]byte, size)
	unix.Madvise(room, unix.MADV_HUGEPAGE) // a kernel without huge pages ignores it
	runtime.KeepAlive(room)
	room = nil
	runtime.GC()
}
