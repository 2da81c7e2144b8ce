package store

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Snapshot calls emit with the records that make up one shard. Together with the records of all
// changes since Snapshot began, they restore the shard. The shard is held during each call of emit,
// but not between all of them. emit must copy what it keeps.
func (s *Store) Snapshot(shard int, emit func(record []byte)) {
	w := &walk{c: &command.Header{}}
	for _, t := range s.tenants.Load().all {
		w.shard = &t.shards[shard]
		w.mu.Lock()
		w.snapshot(emit, func(size int) { // copying takes time too
			w.seen += size >> 12
			w.next()
		})
		w.mu.Unlock()
	}
}

// Copy appends a record to b that replaces a whole shard on another host. It is one record, so that
// a crash can't leave half of the shard. It contains all changes that OnCopy reported before, and
// none that it reports later.
func (s *Store) Copy(b []byte, shard int) []byte {
	s.making.Lock() // otherwise a new tenant could be missing
	defer s.making.Unlock()
	held, release := s.lockOfAll(shard)
	defer release()
	empty := record{kind: recClear, shard: shard}
	b = appendNestedRecord(append(b, byte(recTogether)), empty.append(nil))
	for _, sh := range held {
		b = slices.Grow(b, int(sh.bytes))
		sh.snapshot(func(record []byte) { b = appendNestedRecord(b, record) }, func(int) {})
	}
	return b
}

func (s *Store) lockOfAll(number int) (held []*shard, release func()) {
	return lockShards(command.OneShard(number), slices.Clone(s.tenants.Load().all)...)
}

// snapshot emits the records that make up the shard. After each entry it calls next with the size
// of the entry's records. The stamps come last, because entries that are dropped meanwhile can
// raise them.
func (sh *shard) snapshot(emit func(record []byte), next func(size int)) {
	var b []byte
	size := 0
	put := func(r record) {
		b = r.append(b[:0])
		size += len(b)
		emit(b)
	}
	done := func() {
		next(size)
		size = 0
	}
	for _, sp := range sh.spaces {
		for _, x := range sp.sessions {
			put(x.record(true))
			done()
		}
		for _, l := range sp.locks {
			for i := range l.list {
				put(l.record(l.list[i:i+1], 0))
			}
			done()
		}
	}
	for _, bucket := range sh.buckets {
		for _, v := range bucket.values {
			v.image(put, done)
			done()
		}
	}
	put(record{kind: recState, space: command.Keyspace{Tenant: sh.tenant.name}, shard: sh.number, state: sh})
}
