package store

import (
	"container/heap"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

type perishable interface {
	when() *deadline
	expire(sh *shard, now int64) // drops the parts that are over at now, at least one
}

// deadline is an entry's place in its shard's heap. Entries embed it.
type deadline struct {
	at    int64 // ms; 0: never
	index int   // in the heap, plus one; 0: not in the heap
}

func (d *deadline) when() *deadline { return d }

func (d *deadline) over(now int64) bool { return d.at != 0 && d.at <= now }

// deadlines is a heap with the soonest deadline first. Each entry is in it only once, so its size
// is limited by the number of entries, however often their deadlines change.
type deadlines []perishable

func (h deadlines) Len() int           { return len(h) }
func (h deadlines) Less(i, j int) bool { return h[i].when().at < h[j].when().at }

func (h deadlines) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].when().index, h[j].when().index = i+1, j+1
}

func (h *deadlines) Push(x any) {
	p := x.(perishable)
	*h = append(*h, p)
	p.when().index = len(*h)
}

func (h *deadlines) Pop() any {
	last := len(*h) - 1
	p := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	p.when().index = 0
	return p
}

// schedule sets the time at which p expires; 0 means never.
func (h *deadlines) schedule(p perishable, at int64) {
	d := p.when()
	was := d.at
	d.at = at
	switch {
	case at == 0 && d.index != 0:
		d.at = was
		heap.Remove(h, d.index-1)
		d.at = 0
	case at != 0 && d.index == 0:
		heap.Push(h, p)
	case at != was:
		heap.Fix(h, d.index-1)
	}
}

// first returns the soonest time, or 0 when there is none.
func (h deadlines) first() int64 {
	if len(h) == 0 {
		return 0
	}
	return h[0].when().at
}

// sweep drops at most limit expired entries and returns how many it dropped.
func (h *deadlines) sweep(sh *shard, now int64, limit int) int {
	dropped := 0
	for dropped < limit && len(*h) > 0 && (*h)[0].when().over(now) {
		(*h)[0].expire(sh, now)
		dropped++
	}
	return dropped
}

// sweep drops expired entries in one shard of each tenant, at most Limit per tenant.
func (s *Store) sweep(c *command.Sweep) command.Result {
	for _, t := range s.tenants.Load().all {
		sh := &t.shards[c.Shard]
		for left := c.Limit; left > 0; {
			some := min(left, atOnce)
			sh.mu.Lock()
			dropped := sh.due.sweep(sh, c.Now, some)
			dropped += sh.expiring.sweep(sh, c.Now, some-dropped)
			sh.mu.Unlock()
			c.Response.Count += int64(dropped)
			if left -= dropped; dropped < some || !pause(&c.Header) {
				break
			}
		}
	}
	return command.Result{}
}
