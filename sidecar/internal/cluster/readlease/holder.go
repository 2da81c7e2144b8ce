package readlease

import (
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// marginMillis shortens a lease at its holder, to allow for clock drift and rounding.
const marginMillis = 20

// Cache is the near cache that a Holder keeps coherent. Its methods must not block.
type Cache interface {
	Invalidate(shard int, stale command.Invalidation)
	InvalidateGroup(group int)
	// SetLeaseExpiry allows hits in a group until expiresAt, on the holder's clock.
	SetLeaseExpiry(group int, expiresAt int64)
}

// HolderConfig is the configuration of a Holder.
type HolderConfig struct {
	ID    uint64 // random
	Cache Cache
	Clock clock.Func // must include the time that the machine spends suspended
	// Send delivers a request on a best-effort basis. It is called without locks.
	Send func(server uint64, request *Request)
}

// Holder holds a node's read leases. It is safe for concurrent use.
type Holder struct {
	cfg HolderConfig
	ids [membership.Groups]atomic.Uint64 // of the current leases, or 0; written with mu held
	// wanted means that the cache has asked for a lease since the last tick.
	wanted atomic.Bool

	mu         sync.Mutex // guards the fields below
	leases     [membership.Groups]heldLease
	renewUntil int64 // an idle node stops renewing once all of its cached responses have expired
	stopped    bool
}

type heldLease struct {
	server     uint64
	appliedSeq uint64
	expiresAt  int64
}

// NewHolder returns a holder without leases.
func NewHolder(cfg HolderConfig) *Holder { return &Holder{cfg: cfg} }

// LeaseOf returns the ID to send in a command.Fill for a key of the group, or 0 if there is no
// lease. The caller must have recorded the cache's invalidation counters before.
func (h *Holder) LeaseOf(group int) uint64 {
	if !h.wanted.Load() {
		h.wanted.Store(true)
	}
	return h.ids[group].Load()
}

// Tick requests leases from the given servers. Call it several times per lease duration.
func (h *Holder) Tick(servers []uint64) {
	for i, request := range h.buildRenewals(servers) {
		h.cfg.Send(servers[i], request)
	}
}

func (h *Holder) buildRenewals(servers []uint64) (requests []*Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.cfg.Clock()
	for group, l := range h.leases {
		if l.expiresAt <= now {
			h.ids[group].Store(0)
		}
	}
	if h.wanted.Swap(false) {
		h.renewUntil = now + retentionMillis
	}
	if h.stopped || now >= h.renewUntil {
		return nil
	}
	for _, server := range servers {
		request := &Request{Holder: h.cfg.ID, SentAt: now}
		for group, l := range h.leases {
			if l.server == server && l.appliedSeq > 0 && h.ids[group].Load() != 0 {
				request.Acks = append(request.Acks, h.ackOf(uint8(group)))
			}
		}
		requests = append(requests, request)
	}
	return requests
}

func (h *Holder) ackOf(group uint8) Ack {
	return Ack{Group: group, Lease: h.ids[group].Load(), Seq: h.leases[group].appliedSeq}
}

// Handle applies a server's response, and acknowledges its invalidations.
func (h *Holder) Handle(server uint64, response *Response) {
	if acks := h.applyResponse(server, response); len(acks) > 0 {
		h.cfg.Send(server, &Request{Holder: h.cfg.ID, Acks: acks})
	}
}

func (h *Holder) applyResponse(server uint64, response *Response) (acks []Ack) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stopped || response.Holder != h.cfg.ID {
		return nil
	}
	for _, u := range response.Updates {
		if int(u.Group) < membership.Groups && h.applyUpdate(server, response.SentAt, u) && len(u.Stale) > 0 {
			acks = append(acks, h.ackOf(u.Group))
		}
	}
	return acks
}

// applyUpdate returns false if it ignored the update.
func (h *Holder) applyUpdate(server uint64, sentAt int64, u Update) bool {
	group := int(u.Group)
	l := &h.leases[group]
	var expiresAt int64
	if u.Millis > 0 {
		expiresAt = sentAt + u.Millis - marginMillis
	}
	if u.Lease != h.ids[group].Load() {
		if expiresAt <= h.cfg.Clock() {
			return false // delayed, so it may have been superseded
		}
		// The ID changes before the counters, so a fill that names the old lease has recorded their
		// old values.
		h.cfg.Cache.SetLeaseExpiry(group, 0)
		h.ids[group].Store(u.Lease)
		h.cfg.Cache.InvalidateGroup(group)
		*l = heldLease{server: server, appliedSeq: u.AfterSeq}
	}
	if u.AfterSeq > l.appliedSeq {
		return false // an invalidation was lost; the next renewal repeats it
	}
	for i, stale := range u.Stale {
		if seq := u.AfterSeq + uint64(i) + 1; seq > l.appliedSeq {
			h.cfg.Cache.Invalidate(group*membership.ShardsPerGroup, stale)
			l.appliedSeq = seq
		}
	}
	if expiresAt > l.expiresAt {
		l.expiresAt = expiresAt
		h.cfg.Cache.SetLeaseExpiry(group, expiresAt)
	}
	return true
}

// Stop ends all hits permanently. It returns the request that tells the servers, so that writes do
// not wait for the leases to expire.
func (h *Holder) Stop() *Request {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped = true
	for group := range h.leases {
		h.ids[group].Store(0)
		h.cfg.Cache.SetLeaseExpiry(group, 0)
	}
	return &Request{Holder: h.cfg.ID, Release: true}
}
