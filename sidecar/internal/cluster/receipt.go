package cluster

import (
	"context"
	"slices"
)

// receipt identifies the log entry that a forwarded command's response depends on, and certifies
// that the leader has flushed it. If the requester is another of three voters, the entry is on a
// quorum as soon as the requester has flushed it too. The requester can then respond without
// waiting for the leader's commit, in one round trip instead of two.
type receipt struct {
	group int
	position
}

// encode returns the prefix of a response that depends on the receipt.
func (r receipt) encode() []byte {
	return appendMessage([]byte{responseReceipt}, &receiptHeader{Group: r.group, Entry: newLogPosition(r.position)})
}

// isFastPeer reports whether node is a peer that is expected to acknowledge entries promptly.
func (e *Engine) isFastPeer(node uint64) bool {
	p := e.peer(node)
	return node != e.cfg.ID && p.flags&(flagIneligible|flagReceivingSnapshot) == 0 && e.ticks >= p.slowUntilTick
}

// issueReceipt returns a receipt for the entry that the future waits for, if the requester can use
// one.
func (e *Engine) issueReceipt(requester uint64, future *commitFuture) (r receipt, ok bool) {
	g := future.group
	if g == nil {
		return r, false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	i := slices.IndexFunc(g.uncommitted, func(m proposal) bool { return m.lastSeq >= future.seq })
	if i < 0 || g.uncommitted[i].index > g.stableIndex || g.leadership.Load() == nil || future.result() != nil ||
		!e.isFastPeer(requester) {
		return r, false
	}
	c := g.log.conf
	ok = len(c.GetVoters()) == 3 && len(c.GetVotersOutgoing()) == 0 && replicaOnNode(requester, c.GetVoters()) != 0
	return receipt{g.index, position{g.uncommitted[i].index, g.term}}, ok
}

// receiptWaiter waits for the local replica to store a receipt's entry.
type receiptWaiter struct {
	entry        position
	future       *commitFuture
	deadlineTick int
}

const receiptTimeoutTicks = 20

// watchReceipt returns a future that completes when the local replica has stored the entry.
func (e *Engine) watchReceipt(r receipt) *commitFuture {
	future := &commitFuture{done: make(chan struct{})}
	future.remaining.Store(1)
	e.post(func() {
		g := &e.groups[r.group]
		g.receiptWaiters = append(g.receiptWaiters, receiptWaiter{r.position, future, e.ticks + receiptTimeoutTicks})
		g.resolveReceipts()
	})
	return future
}

// awaitReceipt strips the receipt, if any, from a response and blocks until the response is valid.
func (e *Engine) awaitReceipt(ctx context.Context, encoded []byte) ([]byte, error) {
	kind, body := splitKind(encoded)
	if kind != responseReceipt {
		return encoded, nil
	}
	var header receiptHeader
	response, err := decodeMessage(body, &header)
	if err != nil {
		return nil, err
	}
	future := e.watchReceipt(receipt{header.Group, header.Entry.toPosition()})
	select {
	case <-future.done:
		return response, future.result()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// resolveReceipts completes the waiters whose entry has been acknowledged to its leader or
// committed. The latter covers a leader change before the response arrived.
func (g *group) resolveReceipts() {
	g.receiptWaiters = slices.DeleteFunc(g.receiptWaiters, func(w receiptWaiter) bool {
		committed := g.raft != nil && w.entry.index <= g.log.hardState.GetCommit()
		switch {
		case w.entry.term == g.acked.term && w.entry.index <= g.acked.index,
			committed && g.log.positionAt(w.entry.index) == w.entry:
			w.future.complete(nil)
		case committed, g.engine.ticks > w.deadlineTick: // overwritten or timed out
			w.future.complete(errLeadershipLost)
		default:
			return false
		}
		return true
	})
}
