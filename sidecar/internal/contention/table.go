package contention

import "cmp"

// The limits of a table. Beyond them, it has only the overflow entries.
const (
	maxTenantEntries = 4000
	maxUserEntries   = 1000
)

// tableKey is a Route or a Pair.
type tableKey[K any] interface {
	comparable
	user() string
	// overflow returns the key that stands for all further keys of the given user.
	overflow(user string) K
}

func (r Route) user() string { return r.User }

func (r Route) overflow(user string) Route {
	return Route{Tenant: r.Tenant, Session: r.Session, User: user, Name: Other}
}

func (p Pair) user() string { return p.Holder.User }

func (p Pair) overflow(user string) Pair {
	return Pair{Holder: p.Holder.overflow(user), Waiter: Other}
}

// table holds the entries of one tenant. A user gets another entry only while it has fewer than
// remain free, so that a few users cannot crowd out the others. The zero value is empty.
type table[K tableKey[K], V any] struct {
	entries     map[K]*V
	countByUser map[string]int
}

// ensureEntry returns the entry under which key is counted: its own, or else the overflow of its
// user, or else that of the tenant.
func (t *table[K, V]) ensureEntry(key K) *V {
	if entry := t.entries[key]; entry != nil {
		return entry
	}
	user := key.user()
	free := maxTenantEntries - len(t.entries)
	if t.countByUser[user] < min(maxUserEntries, free) {
		return t.addEntry(key)
	}
	if entry := t.findOverflow(key); entry != nil {
		return entry
	}
	if free > 0 {
		return t.addEntry(key.overflow(user))
	}
	return t.addEntry(key.overflow(Other))
}

func (t *table[K, V]) addEntry(key K) *V {
	if t.entries == nil {
		t.entries = make(map[K]*V)
		t.countByUser = make(map[string]int)
	}
	entry := new(V)
	t.entries[key] = entry
	t.countByUser[key.user()]++
	return entry
}

// findOverflow returns the entry that may include a key without an entry of its own, or nil.
func (t *table[K, V]) findOverflow(key K) *V {
	return cmp.Or(t.entries[key.overflow(key.user())], t.entries[key.overflow(Other)])
}
