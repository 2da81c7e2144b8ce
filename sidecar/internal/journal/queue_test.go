package journal

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
)

func TestRecordQueue_KeepsOrderAcrossChunks(t *testing.T) {
	sizes := []int{10, maxRetainedBuffer - 100, 200, 3 * maxRetainedBuffer, 30, 40}
	for split := range len(sizes) + 1 {
		for discarded := range len(sizes) + 1 {
			var earlier, queue recordQueue
			var want []byte
			discardedBytes := 0
			for i, size := range sizes {
				record := bytes.Repeat([]byte{byte(i)}, size)
				target := &queue
				if i < split {
					target = &earlier
				}
				added := target.add(record)
				if i < discarded {
					discardedBytes += added
				} else {
					want = binary.AppendUvarint(want, uint64(len(record)))
					want = append(want, record...)
				}
			}
			queue.prepend(earlier)
			queue.discard(discardedBytes)
			got := slices.Concat(slices.Collect(queue.chunks())...)
			if !bytes.Equal(got, want) || queue.size != len(want) {
				t.Errorf("%d records prepended and %d discarded: %d bytes and size %d, want %d bytes in order",
					split, discarded, len(got), queue.size, len(want))
			}
		}
	}
}
