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

	"github.com/coatcheck/coatcheck/tests/check"
)

// vector is a request and its answer, byte by byte. The C and PHP tests use the same vectors.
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

// plain makes values comparable: bytes, {"$hex": "..."} and numbers become strings.
func plain(v any) any {
	switch v := v.(type) {
	case map[string]any:
		if text, ok := v["$hex"].(string); ok {
			b, _ := hex.DecodeString(text)
			return string(b)
		}
		for key := range v {
			v[key] = plain(v[key])
		}
	case []any:
		for i := range v {
			v[i] = plain(v[i])
		}
	case [][]byte:
		var list []any
		for _, b := range v {
			list = append(list, string(b))
		}
		return list
	case []byte:
		return string(v)
	case json.Number, int64, uint64:
		return fmt.Sprint(v)
	}
	return v
}

// body returns the only frame in the text.
func body(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(text)
	check.Must(t, err)
	frame, rest, err := Next(b, DefaultMaxFrame)
	if err != nil || len(rest) > 0 {
		t.Fatalf("not one frame: %v, %d bytes left", err, len(rest))
	}
	return frame
}

func TestVectors(t *testing.T) {
	b, err := os.ReadFile("../../../tests/vectors/messages.json")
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
	var r Request
	err := r.Decode(body(t, v.RequestHex))
	if failure, ok := v.Error.([]any); ok && failure[0] == string(Protocol) {
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != Protocol {
			t.Errorf("the request is to be refused: %v", err)
		}
		return
	}
	if err != nil || r.Method.String() != v.Request.Method {
		t.Fatalf("the method is %s, want %s; %v", r.Method, v.Request.Method, err)
	}
	for name, want := range v.Request.Params {
		i, known := paramByName[name]
		if given := r.Params.given>>i&1 == 1; !known || given == (want == nil) {
			t.Errorf("%s: known %v, given %v", name, known, given)
			continue
		}
		got := plain(reflect.ValueOf(params[i].in(&r.Params)).Elem().Interface())
		if want := plain(want); want != nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}

func (v *vector) checkResponse(t *testing.T) {
	frame, want := body(t, v.ResponseHex), v.Result
	_, got, err := DecodeResponse(frame)
	if _, ok := errors.AsType[*Error](err); ok {
		message, err := newDecoder(frame).value(maxDepth)
		check.Must(t, err)
		got, want = message.([]any)[2], v.Error
	} else if err != nil {
		t.Fatalf("the response: %v", err)
	}
	if got, want := plain(got), plain(want); !reflect.DeepEqual(got, want) {
		t.Errorf("the result is %v, want %v", got, want)
	}
}
