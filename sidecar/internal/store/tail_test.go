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

// TestAnAppendCostsWhatItAppends: in memory, in the journal and in the records for other hosts, an
// append costs only its own bytes. The size of the value and the number of appends in one step do
// not matter.
func TestAnAppendCostsWhatItAppends(t *testing.T) {
	const appends = 300
	for name, large := range map[string][]byte{"noise": noise(8 << 20), "compressed": make([]byte, 8<<20)} {
		d := newDesk(t)
		recorded := 0
		d.s.OnChange(func(record []byte) { recorded += len(record) })
		d.do(&command.Set{Header: forKey("k"), Value: large})
		recorded = 0
		one := &command.Append{Header: command.ForKey(d.in, []byte("k")), Value: []byte("x"), MaxLength: 1 << 30}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range appends {
			d.do(one)
		}
		d.do(&command.Batch{Atomic: true, Commands: slices.Repeat([]command.Command{one}, appends)})
		runtime.ReadMemStats(&after)
		if recorded > 2*appends*100 {
			t.Errorf("%s: %d appends of a byte make records of %d bytes", name, 2*appends, recorded)
		}
		if took := after.TotalAlloc - before.TotalAlloc; took > 2<<20 {
			t.Errorf("%s: %d appends of a byte take %d bytes of memory", name, 2*appends, took)
		}
		if got := d.get("k"); got != string(large)+string(bytes.Repeat([]byte("x"), 2*appends)) {
			t.Errorf("%s: the value has %d bytes, or others", name, len(got))
		}
	}
}

// TestAppendsOfAnySize: all readers get the appended bytes, readers from before an append keep
// theirs, and a replay gives the same string.
func TestAppendsOfAnySize(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 1))
	for range 20 {
		d, replayed := newDesk(t), New(Limits{})
		d.s.OnChange(func(record []byte) { restore(t, replayed, record) })
		var want []byte
		type read struct {
			got    []byte
			length int
		}
		var reads []read
		for i := range 60 {
			b := bytes.Repeat(fmt.Append(nil, i, " "), rnd.IntN(1<<rnd.IntN(14)))
			want = append(want, b...)
			if r := commandtest.Run(d.do, &command.Append{Header: forKey("k"), Value: b, MaxLength: 1 << 30}); r.Response.Length != int64(len(want)) {
				t.Fatalf("its length is %d, want %d", r.Response.Length, len(want))
			}
			reads = append(reads, read{commandtest.Run(d.do, &command.Get{Header: forKey("k")}).Response.Value, len(want)})
		}
		for _, r := range reads {
			if !bytes.Equal(r.got, want[:r.length]) {
				t.Fatalf("a reader got %d bytes, or others, of %d", len(r.got), r.length)
			}
		}
		if r := commandtest.Run(replayed.Apply, &command.Get{Header: command.ForKey(d.in, []byte("k"))}); !bytes.Equal(r.Response.Value, want) {
			t.Errorf("a replay gives %d bytes, or others, of %d", len(r.Response.Value), len(want))
		}
		if told, added := d.balance(); told != added || told > 2*int64(len(want))+2000 {
			t.Errorf("%d bytes are accounted for, %d add up, the value has %d", told, added, len(want))
		}
	}
}
