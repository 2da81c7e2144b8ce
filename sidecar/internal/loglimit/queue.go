package loglimit

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"time"
)

// maxQueuedRecords bounds the records that wait behind the batch that is being written.
const maxQueuedRecords = 1024

// Queue writes log records in the background. When it is full, it drops the oldest, so that the
// reason for an exit is always kept. It is safe for concurrent use.
type Queue struct {
	drained chan struct{} // closed when the queue is closed and all records are written

	mu       sync.Mutex
	changed  *sync.Cond
	records  [][]byte // guarded by mu
	dropped  int64    // guarded by mu
	isClosed bool     // guarded by mu
}

// NewQueue returns a Queue that writes to w, and that the caller must Close. It reports dropped
// records to direct, which must bypass the queue.
func NewQueue(w io.Writer, direct *slog.Logger) *Queue {
	q := &Queue{drained: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	go q.writeBatches(w, direct)
	return q
}

// Write queues one record. It neither blocks nor fails.
func (q *Queue) Write(record []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.records) == maxQueuedRecords {
		q.records = q.records[1:]
		q.dropped++
	}
	q.records = append(q.records, bytes.Clone(record))
	q.changed.Signal()
	return len(record), nil
}

// Dropped returns the total number of dropped records.
func (q *Queue) Dropped() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}

// Close waits up to timeout until the queued records are written. Later records may be discarded.
func (q *Queue) Close(timeout time.Duration) {
	q.mu.Lock()
	q.isClosed = true
	q.changed.Signal()
	q.mu.Unlock()
	select {
	case <-q.drained:
	case <-time.After(timeout):
	}
}

func (q *Queue) writeBatches(w io.Writer, direct *slog.Logger) {
	defer close(q.drained)
	var reported int64
	for {
		records, dropped := q.awaitBatch()
		if len(records) == 0 {
			return
		}
		if dropped > reported {
			// No log level may hide the gap, because the dropped records may have been errors.
			direct.Error("dropped log records because the log reader fell behind", "records", dropped-reported)
			reported = dropped
		}
		for _, record := range records {
			_, _ = w.Write(record) // there is nowhere to report that the log has failed
		}
	}
}

// awaitBatch removes all queued records, and returns them with the total that was dropped before
// them. The batch is empty only after Close.
func (q *Queue) awaitBatch() (records [][]byte, dropped int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.records) == 0 && !q.isClosed {
		q.changed.Wait()
	}
	records = q.records
	q.records = nil
	return records, q.dropped
}
