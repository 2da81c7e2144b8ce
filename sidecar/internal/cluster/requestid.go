package cluster

import (
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// requestIDPool issues request IDs. It reuses client IDs, each for one request at a time, so that
// the replicas' response caches grow with this node's concurrency rather than its request rate.
type requestIDPool struct {
	mu   sync.Mutex
	idle []command.RequestID // the last ID of each idle client
}

func (p *requestIDPool) acquire(runtime Runtime) command.RequestID {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return command.RequestID{Client: runtime.Random(), Seq: 1}
	}
	last := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return command.RequestID{Client: last.Client, Seq: last.Seq + 1}
}

// release clears a header's request ID and makes its client ID available again.
func (p *requestIDPool) release(h *command.Header) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, h.RequestID)
	h.RequestID = command.RequestID{}
}
