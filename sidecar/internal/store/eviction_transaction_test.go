package store

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// replaceAtomically deletes a key and writes it again in one transaction.
func (fx *fixture) replaceAtomically(key string, size int) command.Result {
	header := command.ForKey(fx.keyspace, []byte(key))
	return fx.apply(&command.Batch{Atomic: true, Commands: []command.Command{
		&command.Delete{Header: header},
		&command.Set{Header: header, Value: randomBytes(size)},
	}})
}

func TestEviction_RejectedTransactionEvictsNothing(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillUnevictable()
	fx.flood("visitor", strings.Repeat("x", 1000))
	before := fx.store.total.bytes.Load()
	r := fx.replaceAtomically("cart", floodLimit/8)
	if lost := before - fx.store.total.bytes.Load(); lost != 0 {
		t.Errorf("%d bytes were evicted", lost)
	}
	assertRejected(t, "transaction", r, command.Full)
}

func TestEviction_LeaderWithoutVictimsAcceptsATransaction(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.flood("bot", strings.Repeat("x", 1000))
	fx.store.OnShardChange(func(int, []byte) {}, func(int) bool { return false })
	const size = 4000
	fx.replaceAtomically("cart", size)
	if len(fx.get("cart")) != size {
		t.Error("a transaction was refused although other leaders can make room for it")
	}
}

func TestEviction_RejectedWriteOfABatchEvictsNothing(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillUnevictable()
	fx.flood("visitor", strings.Repeat("x", 1000))
	before := fx.store.total.bytes.Load()
	batch := &command.Batch{Commands: []command.Command{
		&command.Set{Header: command.ForKey(fx.keyspace, []byte("cart")), Value: randomBytes(floodLimit / 8)},
	}}
	fx.apply(batch)
	if lost := before - fx.store.total.bytes.Load(); lost != 0 {
		t.Errorf("%d bytes were evicted", lost)
	}
	assertRejected(t, "write", batch.Response.Results[0], command.Full)
}
