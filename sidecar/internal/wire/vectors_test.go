package wire

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// vector is a test case shared with the C and PHP clients. See tests/internal/vectors/README.md.
type vector struct {
	Name    string
	Request struct {
		Method string
		Params map[string]any
	}
	RequestHex  string `json:"request_hex"`
	ResponseHex string `json:"response_hex"`
	Result      any
	Error       any // code, message and details, instead of Result
}

// normalize converts binary data and numbers to strings, so that values decoded from JSON and from
// MessagePack can be compared.
func normalize(v any) any {
	switch v := v.(type) {
	case map[string]any:
		if text, ok := v["$hex"].(string); ok {
			b, _ := hex.DecodeString(text)
			return string(b)
		}
		for key := range v {
			v[key] = normalize(v[key])
		}
	case []any:
		for i := range v {
			v[i] = normalize(v[i])
		}
	case ValueList:
		return normalize([][]byte(v))
	case [][]byte:
		list := []any{}
		for _, b := range v {
			list = append(list, string(b))
		}
		return list
	case OptionalInt:
		if !v.Present {
			return nil
		}
		return normalize(v.Value)
	case []byte:
		return string(v)
	case json.Number, int64, uint64:
		return fmt.Sprint(v)
	}
	return v
}

// parseHexFrame returns the payload of a hex-encoded frame.
func parseHexFrame(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(text)
	check.Must(t, err)
	frame, rest, err := NextFrame(b, DefaultMaxFrame)
	if err != nil || len(rest) > 0 {
		t.Fatalf("want exactly one frame, got error %v and %d trailing bytes", err, len(rest))
	}
	return frame
}

func TestVectors(t *testing.T) {
	b, err := os.ReadFile("../../../tests/internal/vectors/messages.json")
	check.Must(t, err)
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var vectors []vector
	if err := d.Decode(&vectors); err != nil || len(vectors) == 0 {
		t.Fatalf("%d vectors, %v", len(vectors), err)
	}
	for _, v := range vectors {
		t.Run(v.Name, func(t *testing.T) {
			if v.RequestHex != "" {
				v.checkRequest(t)
			}
			if v.ResponseHex != "" {
				v.checkResponse(t)
			}
		})
	}
}

func (v *vector) checkRequest(t *testing.T) {
	r, err := decode(parseHexFrame(t, v.RequestHex))
	if failure, ok := v.Error.([]any); ok && failure[0] == string(Protocol) {
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != Protocol {
			t.Errorf("got %v, want a protocol error", err)
		}
		return
	}
	if err != nil || r.Method.String() != v.Request.Method {
		t.Fatalf("method = %s, want %s; %v", r.Method, v.Request.Method, err)
	}
	for name, want := range v.Request.Params {
		field := r.field(name)
		if want == nil {
			if !field.IsZero() {
				t.Errorf("%s = %v, want it to be absent", name, field)
			}
			continue
		}
		if got, want := normalize(field.Interface()), normalize(want); !reflect.DeepEqual(got, want) {
			t.Errorf("%s = %v, want %v", name, got, want)
		}
	}
}

func (v *vector) checkResponse(t *testing.T) {
	frame := parseHexFrame(t, v.ResponseHex)
	want := v.Result
	_, got, err := DecodeResponse(frame)
	if _, ok := errors.AsType[*Error](err); ok {
		message, err := newDecoder(frame).readValue(maxDepth)
		check.Must(t, err)
		got = message.([]any)[2]
		want = v.Error
	} else if err != nil {
		t.Fatalf("decode response: %v", err)
	}
	if got, want := normalize(got), normalize(want); !reflect.DeepEqual(got, want) {
		t.Errorf("result = %v, want %v", got, want)
	}
}
