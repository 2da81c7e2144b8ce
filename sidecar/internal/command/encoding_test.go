package command

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// fill sets every encoded field to a value derived from its name, so that swapped tags show up in
// the golden file. Strings are invalid UTF-8.
func fill(v reflect.Value, name string) {
	n := crc32.ChecksumIEEE([]byte(name))%200 + 1
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(n))
	case reflect.Uint, reflect.Uint16, reflect.Uint32:
		v.SetUint(uint64(n))
	case reflect.Float32, reflect.Float64:
		v.SetFloat(float64(n))
	case reflect.Uint64:
		v.SetUint(1<<63 + uint64(n))
	case reflect.Uint8:
		v.SetUint(1)
	case reflect.String:
		v.SetString(fmt.Sprint("\xff", n))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), name)
	case reflect.Slice:
		if v.Type() == reflect.TypeFor[[]byte]() {
			v.SetBytes([]byte{byte(n)})
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), name)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.Tag.Get("cbor") != "-" {
				fill(value, field.Name)
			}
		}
	default:
		panic(fmt.Sprintf("field %s: add a case for %v to fill", name, v.Kind()))
	}
}

func TestFill_SupportsEveryNumericType(t *testing.T) {
	for _, field := range []any{new(int8), new(int16), new(int32), new(uint), new(uint16), new(uint32), new(float32), new(float64)} {
		v := reflect.ValueOf(field).Elem()
		fill(v, "Field")
		if v.IsZero() {
			t.Errorf("a field of type %v stays zero", v.Type())
		}
	}
}

func sampleRequest(op Op) Command {
	c := op.New()
	fill(reflect.ValueOf(c).Elem(), "")
	if batch, ok := c.(*Batch); ok {
		batch.Commands = []Command{sampleRequest(OpGet), sampleRequest(OpFlush)}
	}
	return c
}

func fillResponse(c Command) (r Result) {
	if target, ok := c.(responder); ok {
		fill(reflect.ValueOf(target.response()).Elem(), "")
	}
	if batch, ok := c.(*Batch); ok {
		fillResponse(batch.Commands[0])
	}
	fill(reflect.ValueOf(&r).Elem(), "")
	return r
}

func TestEncoding_RoundTripsEveryField(t *testing.T) {
	for _, op := range Ops() {
		want := sampleRequest(op)
		got, err := DecodeRequest(AppendRequest(nil, want))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%v request: %v\n got %+v\nwant %+v", op, err, got, want)
		}
		wantResult := fillResponse(want)
		result, err := DecodeResponse(AppendResponse(nil, want, wantResult), got)
		if err != nil || !reflect.DeepEqual(got, want) || !reflect.DeepEqual(result, wantResult) {
			t.Errorf("%v response: %v\n got %+v %+v\nwant %+v %+v", op, err, result, got, wantResult, want)
		}
	}
}

var validTag = regexp.MustCompile(`^[1-9][0-9]*,keyasint,omitzero$`)

// schema returns a sorted line for every encoded field, and checks that its tag is unique.
func schema(t *testing.T) (lines []string) {
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice:
			visit(typ.Elem())
		case reflect.Struct:
			used := make(map[string]bool)
			for field := range typ.Fields() {
				tag := field.Tag.Get("cbor")
				if tag == "-" {
					continue
				}
				if !validTag.MatchString(tag) || used[tag] || !field.IsExported() {
					t.Errorf("%v.%s has the invalid or duplicate tag %q", typ, field.Name, tag)
				}
				used[tag] = true
				number, _, _ := strings.Cut(tag, ",")
				lines = append(lines, fmt.Sprintf("field %s %2s %s %v", typ.Name(), number, field.Name, field.Type))
				visit(field.Type)
			}
		}
	}
	for _, op := range Ops() {
		c := op.New()
		visit(reflect.TypeOf(c))
		if r, ok := c.(responder); ok {
			visit(reflect.TypeOf(r.response()))
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

func TestEncoding_TagsAreUniqueAndMatchGoldenFile(t *testing.T) {
	const path = "testdata/golden/commands.txt"
	lines := schema(t)
	for code, name := range reasonNames[1:] {
		lines = append(lines, fmt.Sprintf("reason %d %s", code+1, name))
	}
	for _, op := range Ops() {
		c := sampleRequest(op)
		lines = append(lines,
			fmt.Sprintf("request %v %x", op, AppendRequest(nil, c)),
			fmt.Sprintf("response %v %x", op, AppendResponse(nil, c, fillResponse(c))))
	}
	got := strings.Join(lines, "\n") + "\n"
	if os.Getenv("UPDATE_GOLDEN") != "" {
		check.Must(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	check.Must(t, err)
	if got != string(want) {
		t.Errorf("the encoding has changed: rerun with UPDATE_GOLDEN=1, then check that the diff of %s alters no existing code or tag", path)
	}
}

func TestEncoding_DistinguishesNilFromEmpty(t *testing.T) {
	values := [][]byte{nil, {}, []byte("v")}
	for _, label := range values {
		want := &SessionCommit{Label: label}
		if got, err := DecodeRequest(AppendRequest(nil, want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("label %#v: got %#v, %v", label, got, err)
		}
	}
	var sent, got HashGet
	sent.Response.Values = values
	_, err := DecodeResponse(AppendResponse(nil, &sent, Result{}), &got)
	if err != nil || !reflect.DeepEqual(got.Response.Values, values) {
		t.Errorf("got %#v, %v", got.Response.Values, err)
	}
}

func TestEncoding_PreservesPointersToZero(t *testing.T) {
	want := &Incr{Header: Header{ShardFilter: new(ShardSet)}, Floor: new(int64)}
	if got, err := DecodeRequest(AppendRequest(nil, want)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func sequence(t *testing.T, items ...any) (b []byte) {
	for _, item := range items {
		encoded, err := cbor.Marshal(item)
		check.Must(t, err)
		b = append(b, encoded...)
	}
	return b
}

func TestDecode_IgnoresUnknownFields(t *testing.T) {
	type fields = map[int]any
	c, err := DecodeRequest(sequence(t, OpGet, fields{1: fields{2: []byte("k"), 99: "new"}, 99: []int{1}}))
	if err != nil || string(c.Head().Key) != "k" {
		t.Fatalf("got %+v, %v", c, err)
	}
	response := sequence(t, fields{4: true, 99: 1}, fields{1: []byte("v"), 99: 1})
	if r, err := DecodeResponse(response, c); err != nil || !r.Found || string(ValueOf(c).Value) != "v" {
		t.Errorf("got %+v, %+v, %v", r, c, err)
	}
	if _, err := DecodeResponse(response, &Delete{}); err != nil {
		t.Errorf("an operation that has gained a response: %v", err)
	}
}

func TestDecodeRequest_RejectsUnsupportedCommands(t *testing.T) {
	batchOf := func(c ...Command) Command { return &Batch{Commands: c} }
	for name, request := range map[string][]byte{
		"unknown operation":        sequence(t, len(operations), struct{}{}),
		"unassigned code":          sequence(t, 0, struct{}{}),
		"unknown condition":        AppendRequest(nil, &Set{If: IfNotEqual + 1}),
		"unknown expiry condition": AppendRequest(nil, &Expire{When: IfSoonerExpiry + 1}),
		"nested batch":             AppendRequest(nil, batchOf(batchOf(&Get{}))),
		"nested empty batch":       AppendRequest(nil, batchOf(batchOf())),
		"listing in a batch":       AppendRequest(nil, batchOf(&GetStats{})),
		"field without a value":    AppendRequest(nil, &HashSet{Pairs: [][]byte{[]byte("f")}}),
		"nonexistent shard":        AppendRequest(nil, &Sweep{Shard: Shards}),
	} {
		if _, err := DecodeRequest(request); !errors.Is(err, ErrIncompatible) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestDecode_RejectsTruncatedAndTrailingBytes(t *testing.T) {
	c := sampleRequest(OpBatch)
	request := append(AppendRequest(nil, c), 0)
	for n := range len(request) + 1 {
		if _, err := DecodeRequest(request[:n]); errors.Is(err, ErrMalformed) == (n == len(request)-1) {
			t.Errorf("%d bytes of a request: got %v", n, err)
		}
	}
	response := append(AppendResponse(nil, c, fillResponse(c)), 0)
	for n := range len(response) + 1 {
		if _, err := DecodeResponse(response[:n], c); errors.Is(err, ErrMalformed) == (n == len(response)-1) {
			t.Errorf("%d bytes of a response: got %v", n, err)
		}
	}
	if _, err := DecodeResponse(response[:len(response)-1], &Batch{}); !errors.Is(err, ErrMalformed) {
		t.Errorf("the response to another batch: got %v", err)
	}
}

// Any response that can be decoded must survive a round trip.
func FuzzDecodeResponse(f *testing.F) {
	ops := Ops()
	for i, op := range ops {
		c := sampleRequest(op)
		f.Add(uint8(i), AppendResponse(nil, c, fillResponse(c)))
	}
	f.Fuzz(func(t *testing.T, index uint8, b []byte) {
		c := sampleRequest(ops[int(index)%len(ops)])
		r, err := DecodeResponse(b, c)
		if errors.Is(err, ErrMalformed) {
			return
		}
		check.Must(t, err)
		encoded := AppendResponse(nil, c, r)
		r, err = DecodeResponse(encoded, c)
		if err != nil || !bytes.Equal(AppendResponse(nil, c, r), encoded) {
			t.Fatalf("%s became %+v, %v", hex.EncodeToString(encoded), c, err)
		}
	})
}
