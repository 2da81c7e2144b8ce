package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// Allocations and record sizes must be proportional to the appended bytes, even within a batch.
func TestAppend_CostIsIndependentOfValueSize(t *testing.T) {
	const appends = 300
	for name, large := range map[string][]byte{
		"incompressible": randomBytes(8 << 20), "compressed": make([]byte, 8<<20),
	} {
		fx := newFixture(t)
		recorded := 0
		fx.store.OnChange(func(record []byte) { recorded += len(record) })
		fx.apply(&command.Set{Header: forKey("k"), Value: large})
		recorded = 0
		appendByte := &command.Append{
			Header:    command.ForKey(fx.keyspace, []byte("k")),
			Value:     []byte("x"),
			MaxLength: 1 << 30,
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range appends {
			fx.apply(appendByte)
		}
		fx.apply(&command.Batch{
			Atomic: true, Commands: slices.Repeat([]command.Command{appendByte}, appends),
		})
		runtime.ReadMemStats(&after)
		if recorded > 2*appends*100 {
			t.Errorf("%s: %d one-byte appends emitted %d bytes of records", name, 2*appends, recorded)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 2<<20 {
			t.Errorf("%s: %d one-byte appends allocated %d bytes", name, 2*appends, allocated)
		}
		if got := fx.get("k"); got != string(large)+string(bytes.Repeat([]byte("x"), 2*appends)) {
			t.Errorf("%s: wrong contents (%d bytes)", name, len(got))
		}
	}
}

func TestAppend_PreservesEarlierReadsAndSurvivesReplay(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 1))
	for range 20 {
		fx, replayed := newFixture(t), New(Limits{})
		fx.store.OnChange(func(record []byte) { restore(t, replayed, record) })
		var want []byte
		type read struct {
			got    []byte
			length int
		}
		var reads []read
		for i := range 60 {
			b := bytes.Repeat(fmt.Append(nil, i, " "), rnd.IntN(1<<rnd.IntN(14)))
			want = append(want, b...)
			r := commandtest.Run(fx.apply, &command.Append{Header: forKey("k"), Value: b, MaxLength: 1 << 30})
			if r.Response.Length != int64(len(want)) {
				t.Fatalf("length = %d, want %d", r.Response.Length, len(want))
			}
			reads = append(reads, read{
				commandtest.Run(fx.apply, &command.Get{Header: forKey("k")}).Response.Value,
				len(want),
			})
		}
		for _, r := range reads {
			if !bytes.Equal(r.got, want[:r.length]) {
				t.Fatalf("read has wrong contents (%d bytes, want %d)", len(r.got), r.length)
			}
		}
		r := commandtest.Run(replayed.Apply, &command.Get{Header: command.ForKey(fx.keyspace, []byte("k"))})
		if !bytes.Equal(r.Response.Value, want) {
			t.Errorf("replayed value has wrong contents (%d bytes, want %d)",
				len(r.Response.Value), len(want))
		}
		if reported, summed := fx.auditMemory(); reported != summed || reported > 2*int64(len(want))+2000 {
			t.Errorf("store reports %d bytes, shards sum to %d, value length is %d",
				reported, summed, len(want))
		}
	}
}
