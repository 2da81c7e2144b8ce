package wire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The encoders that are written by hand must agree with the tags, which clients decode by.
func TestResponses_MatchTheirTags(t *testing.T) {
	holder := Holder{PID: 1, SAPI: "cli", Route: "/a.php", HeldMillis: 2, FencingToken: 3}
	for _, resp := range []Response{
		SessionOpenResponse{Data: []byte{}, Found: true},
		SessionOpenResponse{Data: []byte{}, Locked: true, TimedOut: true, Copy: 1},
		SessionOpenResponse{
			Data: []byte("a\x00"), FencingToken: 1 << 60, WaitedMillis: 300, Revision: 4,
			Copy: 1 << 60, Holder: &holder,
		},
		SessionCommitResponse{Stored: true, Revision: 5},
		SessionCommitResponse{Released: true},
		LockAcquireResponse{FencingToken: 8, WaitedMillis: 9},
		LockRenewResponse{FencingToken: 10},
		ClusterReloadResponse{Fingerprints: []string{"a", "b"}},
	} {
		var byHand, byTags []byte
		w := NewWriter(&byHand)
		w.BeginResponse(1)
		start := len(byHand)
		resp.Encode(w)
		NewWriter(&byTags).writeValue(resp)
		if !bytes.Equal(byHand[start:], byTags) {
			t.Errorf("%#v is encoded as %q, want %q", resp, byHand[start:], byTags)
		}

		decoded := reflect.New(reflect.TypeOf(resp))
		check.Must(t, DecodeResult(byHand[HeaderSize:], decoded.Interface()))
		if got := decoded.Elem().Interface(); !reflect.DeepEqual(got, resp) {
			t.Errorf("decoded %#v, want %#v", got, resp)
		}
	}
}
