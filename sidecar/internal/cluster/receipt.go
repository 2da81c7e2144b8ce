package cluster

import (
	"context"
	"slices"
)

// receipt is an entry of a group's log that an answer to another host depends on. The leader has it
// on its disk. If the asking host is one of the two other voters, a majority has the entry as soon
// as that host has it too. So the host need not wait until the leader knows that: the answer takes
// one round trip instead of two.
type receipt struct {
	group int
	position
}

// encode returns the prefix of a response that depends on the receipt.
func (r receipt) encode() []byte {
	return appendMessage([]byte{answerReceipt}, &receiptHeader{Group: r.group, Entry: newLogPosition(r.position)})
}

// isQuick reports whether a host is another one that acknowledges entries without delay.
func (e *Engine) isQuick(host uint64) bool {
	p := e.peer(host)
	return host != e.cfg.ID && p.is&(isUnfit|isCopying) == 0 && e.ticks >= p.late
}

// receipt returns the entry that a ticket waits for, if the asking host can use it.
func (e *Engine) receipt(asker uint64, t *ticket) (at receipt, ok bool) {
	g := t.group
	if g == nil {
		return at, false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	i := slices.IndexFunc(g.marks, func(m mark) bool { return m.last >= t.last })
	if i < 0 || g.marks[i].index > g.stable || g.lead.Load() == nil || t.result() != nil || !e.isQuick(asker) {
		return at, false
	}
	c := g.log.conf
	ok = len(c.GetVoters()) == 3 && len(c.GetVotersOutgoing()) == 0 && on(asker, c.GetVoters()) != 0
	return receipt{g.n, position{g.marks[i].index, g.term}}, ok
}

// held is a ticket that ends when this replica has an entry.
type held struct {
	at    position
	t     *ticket
	until int // tick
}

// holdTicks is how long a host waits for an entry that it has a receipt for.
const holdTicks = 20

// hold returns a ticket that ends when this host has the entry of a receipt.
func (e *Engine) hold(at receipt) *ticket {
	t := &ticket{done: make(chan struct{})}
	t.left.Store(1)
	e.post(func() {
		g := &e.groups[at.group]
		g.held = append(g.held, held{at.position, t, e.ticks + holdTicks})
		g.settle()
	})
	return t
}

// redeem waits until an answer with a receipt is valid. It returns the answer without the receipt.
func (e *Engine) redeem(ctx context.Context, answer []byte) ([]byte, error) {
	kind, body := splitKind(answer)
	if kind != answerReceipt {
		return answer, nil
	}
	var header receiptHeader
	response, err := decodeMessage(body, &header)
	if err != nil {
		return nil, err
	}
	t := e.hold(receipt{header.Group, header.Entry.toPosition()})
	select {
	case <-t.done:
		return response, t.result()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// settle ends the tickets for entries that this replica has acknowledged to their leader, or that
// are committed. The second matters when another host leads before the answer arrives.
func (g *group) settle() {
	g.held = slices.DeleteFunc(g.held, func(h held) bool {
		committed := g.node != nil && h.at.index <= g.log.hard.GetCommit()
		switch {
		case h.at.term == g.acked.term && h.at.index <= g.acked.index, committed && g.log.at(h.at.index) == h.at:
			h.t.end(nil)
		case committed, g.e.ticks > h.until: // another entry has replaced it, or nothing is known
			h.t.end(errDeposed)
		default:
			return false
		}
		return true
	})
}
