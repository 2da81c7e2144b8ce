package locks

import (
	"hash/maphash"
	"slices"
	"sync"
)

// bindings indexes the clients that track each bound lock. A process may acquire a lock over one
// connection and release it over another, which must stop the first one's renewals.
//
// It stores a hash of each holdID to save memory, so list may include unrelated clients. Its mutex
// is acquired after Client.mu.
type bindings struct {
	mu      sync.Mutex
	clients map[uint64][]*Client // one element for each entry of a Client.held; guarded by mu
}

var bindingSeed = maphash.MakeSeed()

func (b *bindings) add(id holdID, c *Client) {
	key := maphash.Comparable(bindingSeed, id)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.clients == nil {
		b.clients = make(map[uint64][]*Client)
	}
	b.clients[key] = append(b.clients[key], c)
}

func (b *bindings) remove(id holdID, c *Client) {
	key := maphash.Comparable(bindingSeed, id)
	b.mu.Lock()
	defer b.mu.Unlock()
	clients := b.clients[key]
	if i := slices.Index(clients, c); i >= 0 {
		clients = slices.Delete(clients, i, i+1)
	}
	if len(clients) == 0 {
		delete(b.clients, key)
	} else {
		b.clients[key] = clients
	}
}

func (b *bindings) list(id holdID) []*Client {
	key := maphash.Comparable(bindingSeed, id)
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.clients[key])
}
