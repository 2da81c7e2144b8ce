package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/coatcheck/coatcheck/tests/check"
)

// raw is an encoded value.
type raw = msgpack.RawMessage

// frameOf adds a header to a body.
func frameOf(body []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
}

// request returns the body of request 7. params are alternating names and values.
func request(method string, params ...any) []byte {
	return AppendRequest(nil, 7, method, Fields(params...))[HeaderSize:]
}

func decode(body []byte) (Request, error) {
	var r Request
	err := r.Decode(body)
	return r, err
}

// wantProtocol fails the test unless err is a protocol error that keeps the connection open and
// names the problem.
func wantProtocol(t *testing.T, what string, err error, says string) {
	t.Helper()
	if e, ok := errors.AsType[*Error](err); !ok || e.Code != Protocol || !strings.Contains(e.Message, says) {
		t.Errorf("%s: %v, want a protocol error that says %q", what, err, says)
	}
}

// isKnown reports whether the daemon and clients know this error, or there is none.
func isKnown(err error) bool {
	_, ok := errors.AsType[*Error](err)
	return err == nil || ok || errors.Is(err, ErrMalformed)
}

// samples has valid and invalid values for the parameter.
func (f *param) samples() (right []any, wrong map[string]any) {
	wrong = map[string]any{"a float": float32(1), "a map": Pairs{}, "an extension": raw{0xd4, 1, 1}}
	switch f.in(&Params{}).(type) {
	case *[]byte:
		right = []any{"x", []byte("x")}
		wrong["a number"], wrong["a flag"], wrong["a list"] = 1, true, []string{"x"}
	case *[][]byte:
		right = []any{[]string{"x"}, []string{}, [][]byte{[]byte("x")}}
		wrong["a string"], wrong["a number"], wrong["a list of numbers"] = "x", 1, []int{1}
	case *int64:
		right = []any{1, uint64(math.MaxInt64), raw{0xcc, 200}}
		wrong["a string"], wrong["a flag"], wrong["64 bits"] = "x", true, uint64(math.MaxUint64)
	default:
		right = []any{true, false}
		wrong["a string"], wrong["a number"] = "x", 1
	}
	return right, wrong
}

func TestEveryParameterOfEveryMethod(t *testing.T) {
	for method, m := range Methods() {
		var needed []any // parameters without which no request is accepted
		for i := range params {
			if methods[m].must>>i&1 == 1 {
				_, err := decode(request(method, needed...))
				wantProtocol(t, method, err, " is needed")
				valid, _ := params[i].samples()
				needed = append(needed, params[i].name, valid[0])
			}
		}
		for i := range params {
			f := &params[i]
			ask := func(value any) (Request, error) { return decode(request(method, append(needed, f.name, value)...)) }
			right, wrong := f.samples()
			if methods[m].may>>i&1 == 0 {
				_, err := ask(right[0])
				wantProtocol(t, method, err, fmt.Sprintf("%s has no parameter %q", method, f.name))
				continue
			}
			for _, value := range right {
				if r, err := ask(value); err != nil || r.Method != m || r.ID != 7 || r.Params.given>>i&1 == 0 {
					t.Errorf("%s %s: %v, method %v, id %d, given %b", method, f.name, err, r.Method, r.ID, r.Params.given)
				}
			}
			for kind, value := range wrong {
				_, err := ask(value)
				wantProtocol(t, f.name+" is "+kind, err, method+": "+f.name+" ")
			}
			if r, err := ask(nil); err != nil || r.Params.given != methods[m].must {
				t.Errorf("%s %s given as nil: %v, given %b; want absent", method, f.name, err, r.Params.given)
			}
		}
	}
}

func TestRanges(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	for _, c := range []struct {
		method, name string
		value        any
		says         string // part of the error; empty: no error
	}{
		{"kv.get", "key", text(MaxKey), ""},
		{"kv.get", "key", text(MaxKey + 1), "65536 bytes long; the limit is 65535"},
		{"kv.get", "key", "", "must not be empty"},
		{"kv.flush", "bucket", "", ""},
		{"kv.flush", "bucket", text(256), "the limit is 255"},
		{"kv.mget", "keys", []string{""}, "must not be empty"},
		{"kv.mget", "keys", []string{text(MaxKey + 1)}, "the limit is 65535"},
		{"kv.mget", "keys", slices.Repeat([]string{"k"}, MaxKeys), ""},
		{"kv.mget", "keys", slices.Repeat([]string{"k"}, MaxKeys+1), "has 16385 entries; the limit is 16384"},
		{"session.open", "token", "", "must not be empty"},
		{"session.open", "token", text(255), ""},
		{"session.open", "token", text(256), "the limit is 255"},
		{"session.open", "lease_ms", 0, ""},
		{"session.open", "lease_ms", -1, "is -1; it must be at least 0"},
		{"session.open", "wait_ms", -1, "it must be at least 0"},
		// The daemon checks the id and refuses it. It is not a protocol error.
		{"session.open", "id", "", ""},
		{"session.commit", "data", "", ""},
		{"session.commit", "fence", -1, "it must be at least 0"},
		{"session.commit", "ttl_ms", math.MinInt64, ""},
		{"kv.scan", "count", 0, "it must be at least 1"},
		{"kv.scan", "cursor", -1, "it must be at least 0"},
		{"lock.list", "limit", 0, "it must be at least 1"},
	} {
		_, err := decode(request(c.method, c.name, c.value))
		if c.says != "" {
			wantProtocol(t, c.method+" "+c.name, err, c.says)
		} else if err != nil {
			t.Errorf("%s %s: %v", c.method, c.name, err)
		}
	}
}

// TestAParameterThatWasNotSentIsNil, also if an earlier request had it.
func TestAParameterThatWasNotSentIsNil(t *testing.T) {
	r, err := decode(request("kv.set", "key", "k", "value", "", "ifeq", nil))
	if p := r.Params; err != nil || p.Key == nil || p.Value == nil || p.IfEq != nil {
		t.Errorf("%v, %+v", err, p)
	}
	if err := r.Decode(request("kv.mget", "keys", []string{"a"})); err != nil || r.Params.Key != nil || r.Params.Value != nil || len(r.Params.Keys) != 1 {
		t.Errorf("the second request: %v, %+v", err, r.Params)
	}
	if err := r.Decode(request("kv.incr_by", "key", "k")); err != nil || len(r.Params.Keys) != 0 || r.Params.Delta != 1 {
		t.Errorf("the third request: %v, %+v", err, r.Params)
	}
}

func TestNotification(t *testing.T) {
	r := Request{ID: 9}
	if err := r.Decode(append([]byte{0x93, 2, 0xb2}, "server.end_request\x80"...)); err != nil || !r.Notification || r.Method.String() != "server.end_request" || r.ID != 0 {
		t.Errorf("%+v, %v", r, err)
	}
	if err := r.Decode(request("server.ping")); err != nil || r.Notification {
		t.Errorf("the request after it: %+v, %v", r, err)
	}
}

func TestUnknownMethod(t *testing.T) {
	for _, name := range []string{"", "kv", "kv.gets", "KV.GET", "unknown", "kv.get\x00"} {
		r, err := decode(request(name))
		wantProtocol(t, name, err, "there is no method")
		if r.ID != 7 || r.Method != Unknown {
			t.Errorf("%q: id %d, method %v", name, r.ID, r.Method)
		}
	}
	_, err := decode(request(strings.Repeat("m", 100_000)))
	if len(err.Error()) > 1000 {
		t.Errorf("the error repeats a name of 100,000 bytes: %d bytes", len(err.Error()))
	}
}

func TestMalformed(t *testing.T) {
	ok := request("server.ping")
	for what, body := range map[string][]byte{
		"nothing":              {},
		"text":                 []byte("GET / HTTP/1.1\r\n\r\n"),
		"nil":                  {0xc0},
		"a map":                {0x80},
		"an empty array":       {0x90},
		"an array of five":     append([]byte{0x95}, ok[1:]...),
		"a response":           {0x94, 1, 7, 0xc0, 0xc0},
		"kind 3":               {0x94, 3, 7, 0xa1, 'x', 0x80},
		"kind as text":         {0x94, 0xa1, '0', 7, 0xa1, 'x', 0x80},
		"a request of three":   {0x93, 0, 7, 0xa1, 'x'},
		"a notification of 4":  {0x94, 2, 7, 0xa1, 'x', 0x80},
		"kind 256":             {0x94, 0xcd, 1, 0, 7, 0xa1, 'x', 0x80},
		"kind as nil":          {0x94, 0xc0, 7, 0xa1, 'x', 0x80},
		"a negative id":        {0x94, 0, 0xff, 0xa1, 'x', 0x80},
		"an id as nil":         {0x94, 0, 0xc0, 0xa1, 'x', 0x80},
		"an id of 33 bits":     {0x94, 0, 0xcf, 0, 0, 0, 1, 0, 0, 0, 0, 0xa1, 'x', 0x80},
		"an id as text":        {0x94, 0, 0xa1, '7', 0xa1, 'x', 0x80},
		"a method as number":   {0x94, 0, 7, 9, 0x80},
		"a method as nil":      {0x94, 0, 7, 0xc0, 0x80},
		"the byte never used":  {0xc1},
		"an array without end": {0xdd, 0xff, 0xff, 0xff, 0xff},
	} {
		if _, err := decode(body); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v, want ErrMalformed", what, err)
		}
	}
	for what, params := range map[string][]byte{
		"a list": {0x90}, "a number": {1}, "missing": {}, "text": {0xa1, 'x'}, "an extension and a map": {0xd4, 1, 1, 0x80},
	} {
		_, err := decode(append(ok[:len(ok)-1:len(ok)-1], params...))
		wantProtocol(t, "params: "+what, err, "params must be a map")
	}
	_, err := decode(append(ok[:len(ok)-1:len(ok)-1], 0x81, 1, 1))
	wantProtocol(t, "a name that is a number", err, "must be a string")
	_, err = decode(append(ok, 0xc0, 0xc0, 0xc0))
	wantProtocol(t, "trailing bytes", err, "3 bytes follow the message")
}

// sample is a request with parameters of every kind.
func sample() []byte {
	return request("kv.set", "key", "a key", "value", bytes.Repeat([]byte("v"), 300), "ttl_ms", int64(1)<<40, "nx", true, "bucket", nil)
}

// TestADamagedRequestGivesAKnownError: it is cut off anywhere, or has any other byte.
func TestADamagedRequestGivesAKnownError(t *testing.T) {
	for _, body := range [][]byte{sample(), request("kv.mget", "keys", []string{"one", "two"})} {
		for n := range body {
			if _, err := decode(body[:n:n]); err == nil || !isKnown(err) {
				t.Errorf("the first %d of %d bytes: %v", n, len(body), err)
			}
		}
	}
	body := sample()
	for at := range body[:40] {
		for value := range 256 {
			changed := bytes.Clone(body)
			changed[at] = byte(value)
			if _, err := decode(changed); !isKnown(err) {
				t.Errorf("byte %d as %#x: %v", at, value, err)
			}
		}
	}
}

// grown returns how many bytes run allocates.
func grown(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestLengthsAreNotTrusted(t *testing.T) {
	const most = 64 << 10
	huge := func(code byte) raw { return raw{code, 0xff, 0xff, 0xff, 0xff} }
	for what, body := range map[string][]byte{
		"a list of keys":   request("kv.mget", "keys", huge(0xdd)),
		"a list of 16,384": request("kv.mget", "keys", raw{0xdc, 0x40, 0x00, 0xa1, 'x'}),
		"a text":           request("kv.get", "key", huge(0xdb)),
		"a binary":         request("kv.set", "value", huge(0xc6)),
		"a map":            append(request("kv.get")[:10], huge(0xdf)...),
		"a method":         append([]byte{0x94, 0, 7}, huge(0xdb)...),
		"a message":        huge(0xdd),
	} {
		var err error
		if n := grown(func() { _, err = decode(body) }); n > most || err == nil {
			t.Errorf("%s that claims to be huge took %d bytes: %v", what, n, err)
		}
	}
}

// TestForgetDropsEveryPointer, also those to the keys of an earlier, longer list.
func TestForgetDropsEveryPointer(t *testing.T) {
	for _, c := range []struct {
		keys []int
		kept bool
	}{{[]int{200, 3}, true}, {[]int{keptKeys + 1}, false}, {[]int{MaxKeys, 1}, false}, {nil, false}} {
		var r Request
		for _, n := range c.keys {
			check.Must(t, r.Decode(request("kv.mget", "keys", slices.Repeat([]string{"k"}, n))))
		}
		r.Params.Forget()
		rest := r.Params
		rest.Keys = nil
		if !reflect.DeepEqual(rest, Params{}) {
			t.Errorf("%v keys: what is left is %+v", c.keys, rest)
		}
		all := r.Params.Keys[:cap(r.Params.Keys)]
		if len(r.Params.Keys) != 0 || (len(all) > 0) != c.kept || slices.ContainsFunc(all, func(key []byte) bool { return key != nil }) {
			t.Errorf("%v keys: %q are kept", c.keys, all)
		}
	}
}

func TestDeepNestingIsRefusedAtOnce(t *testing.T) {
	deep := append(bytes.Repeat([]byte{0x91}, 100_000), 0xc0)
	deepMap := append(bytes.Repeat([]byte{0x81, 0xa1, 'x'}, 100_000), 0xc0)
	for what, body := range map[string][]byte{
		"a value of arrays": request("kv.set", "value", raw(deep)),
		"a value of maps":   request("kv.set", "value", raw(deepMap)),
		"keys":              request("kv.mget", "keys", raw(deep)),
		"the message":       deep,
	} {
		if _, err := decode(body); err == nil {
			t.Errorf("%s, 100,000 deep, was accepted", what)
		}
	}
}

func TestDecodingAllocatesNothing(t *testing.T) {
	var r Request
	get := request("kv.get", "key", "k", "bucket", "b")
	commit := request("session.commit", "id", "x", "token", "t", "fence", 5, "data", make([]byte, 4096), "ttl_ms", 9, "release", true)
	if n := testing.AllocsPerRun(100, func() {
		if r.Decode(get) != nil || r.Decode(commit) != nil {
			t.Fatal("not decoded")
		}
	}); n > 0 {
		t.Errorf("two requests took %v allocations", n)
	}
}

func TestNext(t *testing.T) {
	one, two := frameOf([]byte("one")), frameOf(nil)
	frame, rest, err := Next(append(bytes.Clone(one), two...), 3)
	if string(frame) != "one" || !bytes.Equal(rest, two) || err != nil {
		t.Errorf("first: %q, %v, %v", frame, rest, err)
	}
	if frame, rest, err = Next(rest, 3); len(frame) != 0 || len(rest) != 0 || err != nil {
		t.Errorf("second: %q, %v, %v", frame, rest, err)
	}
	for n := range one {
		if _, rest, err := Next(one[:n], 3); !errors.Is(err, ErrIncomplete) || len(rest) != n {
			t.Errorf("%d bytes of it: %v, %d left", n, err, len(rest))
		}
	}
	for _, header := range [][]byte{{0, 0, 0, 4}, {0xff, 0xff, 0xff, 0xff}, {0x80, 0, 0, 0}} {
		_, _, err := Next(header, 3)
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != TooLarge || len(e.Details) != 2 {
			t.Errorf("a frame that announces %v: %v", header, err)
		}
	}
}

func TestDecodeResponseRefuses(t *testing.T) {
	for what, body := range map[string][]byte{
		"nothing":                 {},
		"a request":               request("server.ping"),
		"three parts":             {0x93, 1, 0, 0xc0},
		"an id of text":           {0x94, 1, 0xa1, 'x', 0xc0, 0xc0},
		"no result":               {0x94, 1, 0, 0xc0},
		"an error of two parts":   {0x94, 1, 0, 0x92, 0xa1, 'c', 0xa1, 'm', 0xc0},
		"an error of one word":    {0x94, 1, 0, 0xa1, 'c', 0xc0},
		"a list that has no end":  {0x94, 1, 0, 0xc0, 0xdd, 0xff, 0xff, 0xff, 0xff},
		"a map that has no end":   {0x94, 1, 0, 0xc0, 0xdf, 0xff, 0xff, 0xff, 0xff},
		"a binary without end":    {0x94, 1, 0, 0xc0, 0xc6, 0xff, 0xff, 0xff, 0xff},
		"a result a million deep": append([]byte{0x94, 1, 0, 0xc0}, bytes.Repeat([]byte{0x91}, 1_000_000)...),
	} {
		var err error
		if n := grown(func() { _, _, err = DecodeResponse(body) }); n > 64<<20 || err == nil {
			t.Errorf("%s took %d bytes: %v", what, n, err)
		}
	}
}

func TestPairsAsJSONKeepTheirOrder(t *testing.T) {
	b, err := Pairs{{"z", 1}, {"a", "x"}, {"m", Pairs{{"n", nil}}}, {"l", []Pairs{}}, {"e", Pairs(nil)}}.MarshalJSON()
	if want := `{"z":1,"a":"x","m":{"n":null},"l":[],"e":{}}`; err != nil || string(b) != want {
		t.Errorf("%s, %v; want %s", b, err, want)
	}
}

func BenchmarkDecode(b *testing.B) {
	body := request("session.commit", "id", "0123456789abcdef", "token", "0123456789abcdef0123456789abcdef", "fence", int64(1)<<60,
		"data", make([]byte, 4096), "ttl_ms", 1_440_000, "release", true)
	var r Request
	b.ReportAllocs()
	for b.Loop() {
		if err := r.Decode(body); err != nil { // check.Must takes time
			b.Fatal(err)
		}
	}
}

func FuzzRequestDecode(f *testing.F) {
	f.Add(sample())
	f.Add(request("kv.mget", "keys", []string{"a", "b"}))
	f.Add(request("session.open", "id", "x", "token", "t", "wait_ms", 5, "policy", "fail"))
	f.Add(append([]byte{0x93, 2, 0xb2}, "server.end_request\xc0"...))
	f.Add([]byte{0xdd, 0xff, 0xff, 0xff, 0xff})
	var used Request // nothing of one request may appear in the next
	f.Fuzz(func(t *testing.T, body []byte) {
		var fresh Request
		err := fresh.Decode(body)
		if again := used.Decode(body); (err == nil) != (again == nil) || !isKnown(err) {
			t.Fatalf("a fresh request says %v, a used one %v", err, again)
		}
		if err != nil {
			return
		}
		p, q, m := &fresh.Params, &used.Params, methods[fresh.Method]
		if fresh.Method == Unknown || p.given != q.given || p.given&^m.may != 0 || m.must&^p.given != 0 || !bytes.Equal(p.Key, q.Key) || len(p.Keys) != len(q.Keys) {
			t.Fatalf("%v: given %b and %b", fresh.Method, p.given, q.given)
		}
		if len(p.Keys) > MaxKeys || len(p.Key) > MaxKey || len(p.Token) > maxWord || len(p.Bucket) > maxWord || p.Lease < 0 || p.Fence < 0 {
			t.Fatalf("out of range: %+v", p)
		}
	})
}

func FuzzNext(f *testing.F) {
	f.Add(frameOf([]byte("one")), 100)
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0}, 100)
	f.Add([]byte{0, 0, 0}, 0)
	f.Fuzz(func(t *testing.T, b []byte, limit int) {
		if limit < 0 {
			return
		}
		frame, rest, err := Next(b, limit)
		var e *Error
		switch {
		case err == nil:
			if len(frame) > limit || !bytes.Equal(append(frameOf(frame), rest...), b) {
				t.Fatalf("%x was cut into %x and %x", b, frame, rest)
			}
		case errors.Is(err, ErrIncomplete):
			if len(b) >= HeaderSize && int(b[0])<<24|int(b[1])<<16|int(b[2])<<8|int(b[3]) <= len(b)-HeaderSize {
				t.Fatalf("%x is complete", b)
			}
		case !errors.As(err, &e) || e.Code != TooLarge:
			t.Fatalf("an error that the daemon does not know: %v", err)
		}
	})
}

func FuzzDecodeResponse(f *testing.F) {
	f.Add([]byte{0x94, 1, 1, 0xc0, 0x82, 0xa1, 'a', 1, 0xa1, 'b', 0xc4, 1, 'x'})
	f.Add(AppendError(nil, 1, &Error{Busy, "m", Pairs{{"reason", "wait_timeout"}}})[HeaderSize:])
	f.Add([]byte{0x94, 1, 0, 0xc0, 0xdd, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, body []byte) {
		if _, result, err := DecodeResponse(body); !isKnown(err) || err != nil && result != nil {
			t.Fatalf("%v, %v", result, err)
		}
	})
}
