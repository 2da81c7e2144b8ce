package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// notFilled lists the fields that have a meaning only inside one store, and the batch.
var notFilled = []string{"packed", "Yield", "clock", "plain", "tail", "listing", "Batch"}

// fill gives every other field, and everything inside it, a value of its own.
func fill(t *testing.T, v reflect.Value, n *int) {
	t.Helper()
	*n++
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*n))
	case reflect.Uint64:
		v.SetUint(1<<63 + uint64(*n))
	case reflect.Uint8:
		v.SetUint(1)
	case reflect.String:
		v.SetString(fmt.Sprint("text", *n))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem(), n)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			fill(t, v.Index(i), n)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); !slices.Contains(notFilled, f.Name) {
				fill(t, v.Field(i), n)
			}
		}
	default:
		t.Fatalf("this test can't fill a %s", v.Kind())
	}
}

// TestEveryFieldTravels fails if a field was added to Command or Result and not to its encoding.
func TestEveryFieldTravels(t *testing.T) {
	var c Command
	fill(t, reflect.ValueOf(&c).Elem(), new(int))
	c.Batch, c.Op = []Command{c}, OpBatch
	if got, err := DecodeCommand(AppendCommand(nil, &c)); err != nil || !reflect.DeepEqual(*got, c) {
		t.Errorf("%v\n got %+v\nwant %+v", err, got, c)
	}
	var r Result
	fill(t, reflect.ValueOf(&r).Elem(), new(int))
	r.Batch = []Result{r}
	if got, err := DecodeResult(AppendResult(nil, &r)); err != nil || !reflect.DeepEqual(got, r) {
		t.Errorf("%v\n got %+v\nwant %+v", err, got, r)
	}
}

// TestNilAndEmptyStayApart: in the fields of a hash, nil means a missing field.
func TestNilAndEmptyStayApart(t *testing.T) {
	r, err := DecodeResult(AppendResult(nil, &Result{Values: [][]byte{nil, {}, []byte("v")}}))
	if err != nil || r.Values[0] != nil || r.Values[1] == nil || string(r.Values[2]) != "v" {
		t.Errorf("%q, %v", r.Values, err)
	}
}

// TestTheLeastSizesAreTrue: the decoder uses these sizes to check counts.
func TestTheLeastSizesAreTrue(t *testing.T) {
	if n := len(AppendCommand(nil, &Command{})); n != leastCommand {
		t.Errorf("a command takes %d bytes at least", n)
	}
	for least, r := range map[int]Result{
		0:                     {},
		leastSpace:            {Spaces: make([]SpaceInfo, 1)},
		leastLock + leastHold: {Locks: []LockInfo{{Holds: make([]Hold, 1)}}},
		leastSession:          {Sessions: make([]SessionInfo, 1)},
		leastResult:           {Batch: make([]Result, 1)},
	} {
		if n := len(AppendResult(nil, &r)); n != leastResult+least {
			t.Errorf("%+v takes %d bytes, want %d", r, n, leastResult+least)
		}
	}
}

// TestWhatNoStoreCanRunIsRefused: bytes of a peer must not reach Apply if no store can run them.
func TestWhatNoStoreCanRunIsRefused(t *testing.T) {
	for what, c := range map[string]*Command{
		"an unknown command":          {Op: lastOp + 1},
		"what only divides the list":  {Op: opSingleKeys},
		"an unknown condition":        {Op: OpSet, If: IfNotEqual + 1},
		"an unknown expiry":           {Op: OpExpire, Expiry: IfSoonerExpiry + 1},
		"a batch in a batch":          {Op: OpBatch, Batch: []Command{{Op: OpBatch, Batch: []Command{{}}}}},
		"an empty batch in a batch":   {Op: OpBatch, Batch: []Command{{Op: OpBatch}}},
		"a list in a batch":           {Op: OpBatch, Batch: []Command{{Op: OpStats}}},
		"a batch of another command":  {Op: OpSet, Batch: []Command{{Op: OpGet}}},
		"a field without a value":     {Op: OpHashSet, Pairs: [][]byte{[]byte("f")}},
		"an increment without fields": {Op: OpHashIncr},
	} {
		if _, err := DecodeCommand(AppendCommand(nil, c)); !errors.Is(err, ErrCommand) {
			t.Errorf("%s: %v", what, err)
		}
	}
	whole := AppendCommand(nil, &Command{Op: OpSet, Key: []byte("k")})
	for n := range whole {
		if _, err := DecodeCommand(whole[:n]); !errors.Is(err, ErrCommand) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	if _, err := DecodeCommand(append(whole, 0)); !errors.Is(err, ErrCommand) {
		t.Errorf("with a byte behind it: %v", err)
	}
	res := AppendResult(nil, &Result{Keys: []string{"k"}})
	for n := range res {
		if _, err := DecodeResult(res[:n]); !errors.Is(err, ErrResult) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	nested := Result{Batch: []Result{{Batch: []Result{{}}}}}
	if _, err := DecodeResult(AppendResult(nil, &nested)); !errors.Is(err, ErrResult) {
		t.Errorf("a batch in a batch: %v", err)
	}
}

// FuzzDecodeCommand: any bytes are either refused, or give a command that encodes to the same
// command again and that a store can run.
func FuzzDecodeCommand(f *testing.F) {
	rnd := rand.New(rand.NewPCG(1, 9))
	for op := range lastOp + 1 {
		c := anyCommand(rnd, 1_700_000_000_000)
		c.Op = op
		if op == OpBatch {
			c.Batch = []Command{*anyCommand(rnd, 0), {Op: OpFlush}}
		}
		f.Add(AppendCommand(nil, c))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := DecodeCommand(b)
		if err != nil {
			if !errors.Is(err, ErrCommand) {
				t.Fatal(err)
			}
			return
		}
		sent := AppendCommand(nil, c)
		again, err := DecodeCommand(sent)
		if err != nil || !bytes.Equal(AppendCommand(nil, again), sent) {
			t.Fatalf("%v: %+v became %+v", err, c, again)
		}
		if c.Limit < 1<<20 { // a batch may ask to uncompress much, a list is as long as it is
			New(Limits{}).Apply(c)
		}
	})
}

// FuzzDecodeResult: any bytes are either refused, or give a result that encodes to the same result
// again.
func FuzzDecodeResult(f *testing.F) {
	s := New(Limits{})
	rnd := rand.New(rand.NewPCG(2, 9))
	for i := range int64(300) {
		r := s.Apply(anyCommand(rnd, 1_700_000_000_000+i))
		f.Add(AppendResult(nil, &r))
	}
	for _, op := range []Op{OpScan, OpListHeld, OpListSession, OpListSpaces, OpSize, OpStats} {
		r := s.Apply(&Command{Op: op, Limit: 100})
		f.Add(AppendResult(nil, &r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := DecodeResult(b)
		if err != nil {
			if !errors.Is(err, ErrResult) {
				t.Fatal(err)
			}
			return
		}
		sent := AppendResult(nil, &r)
		if again, err := DecodeResult(sent); err != nil || !bytes.Equal(AppendResult(nil, &again), sent) {
			t.Fatalf("%v: %+v became %+v", err, r, again)
		}
	})
}

func TestShardSets(t *testing.T) {
	var s ShardSet
	for _, i := range []int{255, 0, 63, 64} {
		s.Add(i)
	}
	if got := slices.Collect(s.All()); !slices.Equal(got, []int{0, 63, 64, 255}) || s.Len() != 4 || s.only() != -1 {
		t.Errorf("%v, %d of them", got, s.Len())
	}
	rest := AllShards()
	rest.Remove(s)
	if rest.Len() != Shards-4 || rest.Has(64) || !rest.Has(65) {
		t.Errorf("without them there are %d", rest.Len())
	}
}
