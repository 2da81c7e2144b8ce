package transport

import (
	"bytes"
	"fmt"
	"math/bits"
	"slices"
)

// Data must not delay heartbeats, neither in this process nor in a socket buffer or a router. It is
// therefore queued in streams, which take turns to send a chunk while fewer than windowSize bytes
// are unacknowledged. Other frames are sent at once, and wait for at most two windows.

const (
	chunkSize      = 16 << 10
	smallFrameSize = 4 << 10
	// windowSize takes 20 ms at 100 Mbit/s, and allows 250 MB/s at a round-trip time of 1 ms.
	windowSize = 256 << 10
	// ackInterval is the number of received bytes after which they are acknowledged.
	ackInterval = 2 * chunkSize

	// MessageStreams is the number of streams that SendData can use. The others carry calls.
	MessageStreams = 128
)

// callStream returns the stream of a request or response, so that it never waits for one that is
// more than four times as large.
func callStream(size int) byte { return MessageStreams + byte(bits.Len(uint(size))/2) }

// queuedFrame is a frame in a stream.
type queuedFrame struct {
	kind      kind
	requestID uint64
	unsent    [][]byte // the rest of its encoding
	started   bool
}

// stream is a queue of frames. A chunk holds bytes of only one of them.
type stream struct {
	id     byte
	frames []queuedFrame
}

// sendQueue is the sender's state of flow control.
type sendQueue struct {
	streams     []*stream // those with frames, in the order of their turns
	queuedBytes int
	unacked     int // body bytes
}

func (q *sendQueue) indexOf(id byte) int {
	return slices.IndexFunc(q.streams, func(s *stream) bool { return s.id == id })
}

// mayBypass reports whether a frame can be sent whole, ahead of the other streams. The second
// window is reserved for small frames, because most of them hold up a session.
func (q *sendQueue) mayBypass(id byte, size int) bool {
	if q.unacked < windowSize { // all streams are empty
		return size <= chunkSize
	}
	return size <= smallFrameSize && q.unacked < 2*windowSize && q.indexOf(id) < 0
}

// add queues a frame whose body is the concatenation of parts, which it retains.
func (q *sendQueue) add(id byte, k kind, requestID uint64, parts [][]byte) {
	i := q.indexOf(id)
	if i < 0 {
		i = len(q.streams)
		q.streams = append(q.streams, &stream{id: id})
	}
	encoded := append([][]byte{appendFrameHeader(nil, k, requestID, totalSize(parts))}, parts...)
	q.streams[i].frames = append(q.streams[i].frames, queuedFrame{kind: k, requestID: requestID, unsent: encoded})
	q.queuedBytes += totalSize(encoded)
}

// appendChunks appends the chunks that fit in the window to b.
func (q *sendQueue) appendChunks(b []byte) []byte {
	for len(q.streams) > 0 && q.unacked < windowSize {
		s := q.streams[0]
		f := &s.frames[0]
		size := min(totalSize(f.unsent), chunkSize)
		b = appendFrameHeader(b, kindChunk, uint64(s.id), size)
		b = f.moveTo(b, size)
		q.queuedBytes -= size
		q.unacked += size
		if len(f.unsent) == 0 {
			s.frames = slices.Delete(s.frames, 0, 1)
		}
		q.streams = slices.Delete(q.streams, 0, 1)
		if len(s.frames) > 0 {
			q.streams = append(q.streams, s)
		}
	}
	return b
}

// moveTo appends the next size bytes of the frame to b.
func (f *queuedFrame) moveTo(b []byte, size int) []byte {
	f.started = true
	for len(f.unsent) > 0 && len(f.unsent[0]) <= size {
		b = append(b, f.unsent[0]...)
		size -= len(f.unsent[0])
		f.unsent = f.unsent[1:]
	}
	if size > 0 {
		b = append(b, f.unsent[0][:size]...)
		f.unsent[0] = f.unsent[0][size:]
	}
	return b
}

// removeRequest removes a request that has not been sent completely, and returns it.
func (q *sendQueue) removeRequest(id byte, requestID uint64) (f queuedFrame, ok bool) {
	i := q.indexOf(id)
	if i < 0 {
		return f, false
	}
	s := q.streams[i]
	k := slices.IndexFunc(s.frames, func(f queuedFrame) bool { return f.kind == kindRequest && f.requestID == requestID })
	if k < 0 {
		return f, false
	}
	f = s.frames[k]
	q.queuedBytes -= totalSize(f.unsent)
	s.frames = slices.Delete(s.frames, k, k+1)
	if len(s.frames) == 0 {
		q.streams = slices.Delete(q.streams, i, i+1)
	}
	return f, true
}

func totalSize(parts [][]byte) (size int) {
	for _, part := range parts {
		size += len(part)
	}
	return size
}

// partialFrame is a frame of which some chunks have arrived.
type partialFrame struct {
	frame
	size int // of the complete body
}

// reassembler holds the partial frame of each stream.
type reassembler map[byte]*partialFrame

// add processes a chunk, and returns the frame that it completes, if any. An empty chunk discards
// the stream's partial frame. limit applies to calls: a log entry must reach a server even if its
// limit is lower than the leader's.
func (r reassembler) add(id byte, chunk []byte, limit int) (f frame, complete bool, err error) {
	if len(chunk) == 0 {
		delete(r, id)
		return f, false, nil
	}
	p := r[id]
	if p == nil {
		if id < MessageStreams {
			limit = maxFrame
		}
		p = new(partialFrame)
		if p.frame, p.size, err = readFrameHeader(bytes.NewReader(chunk), limit); err != nil {
			return f, false, fmt.Errorf("stream %d: %w", id, err)
		}
		chunk = chunk[lengthSize+headerSize:]
		r[id] = p
	}
	if p.kind == kindChunk || len(chunk) > p.size-len(p.body) {
		return f, false, fmt.Errorf("%w: malformed chunk in stream %d", errInvalidFrame, id)
	}
	if len(p.body)+len(chunk) > cap(p.body) {
		p.body = growBody(p.body, p.size)
	}
	p.body = append(p.body, chunk...)
	if len(p.body) < p.size {
		return f, false, nil
	}
	delete(r, id)
	return p.frame, true, nil
}
