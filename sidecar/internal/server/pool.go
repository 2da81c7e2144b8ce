package server

import "sync"

const (
	// maxReusedInput is the size above which an input buffer is left to the garbage collector.
	maxReusedInput = 256 << 10
	// heapPageSize is the unit to which Go rounds a large allocation.
	heapPageSize = 8 << 10
)

// largeInputPool reuses input buffers of more than FlushSize bytes. They are pooled by size, because
// a tenant is charged for a buffer's capacity, and must not pay for the requests of another.
type largeInputPool struct {
	byPages [maxReusedInput/heapPageSize + 1]sync.Pool // of *[]byte
}

// get returns a buffer that takes as much memory as a new one of the given size would. It returns
// nil if that size is not pooled.
func (p *largeInputPool) get(size int) *[]byte {
	if size <= FlushSize || size > maxReusedInput {
		return nil
	}
	pages := (size + heapPageSize - 1) / heapPageSize
	if buf, ok := p.byPages[pages].Get().(*[]byte); ok {
		return buf
	}
	return new(make([]byte, pages*heapPageSize))
}

// put takes back a result of get, which may be nil.
func (p *largeInputPool) put(buf *[]byte) {
	if buf != nil {
		p.byPages[len(*buf)/heapPageSize].Put(buf)
	}
}
