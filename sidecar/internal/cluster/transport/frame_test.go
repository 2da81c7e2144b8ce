package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"testing"
	"testing/iotest"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

func encodeFrame(t testing.TB, f frame) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := writeFrame(&b, f); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestFrame_RoundTrip(t *testing.T) {
	for _, size := range []int{0, 1, initialBodyBuffer - 1, initialBodyBuffer, initialBodyBuffer + 1, 100_000} {
		f := frame{kindMessage, 1<<63 + 7, bytes.Repeat([]byte("x"), size)}
		got, err := readFrame(iotest.OneByteReader(bytes.NewReader(encodeFrame(t, f))), size)
		if err != nil || got.kind != f.kind || got.requestID != f.requestID || !bytes.Equal(got.body, f.body) {
			t.Errorf("%d-byte body: got %d bytes, kind %d, request ID %d, %v", size, len(got.body), got.kind, got.requestID, err)
		}
	}
}

func TestReadFrame_RejectsInvalidInput(t *testing.T) {
	valid := encodeFrame(t, frame{kindRequest, 1, []byte("abc")})
	withByte := func(at int, to byte) []byte {
		b := bytes.Clone(valid)
		b[at] = to
		return b
	}
	for name, c := range map[string]struct {
		b    []byte
		want error
	}{
		"empty input":              {nil, io.EOF},
		"truncated header":         {valid[:7], io.ErrUnexpectedEOF},
		"truncated body":           {valid[:len(valid)-1], io.ErrUnexpectedEOF},
		"missing body":             {valid[:lengthSize+headerSize], io.ErrUnexpectedEOF},
		"kind 0":                   {withByte(lengthSize, 0), errInvalidFrame},
		"unknown kind":             {withByte(lengthSize, byte(kindEnd)), errInvalidFrame},
		"length below header size": {withByte(3, headerSize-1), errInvalidFrame},
		"length above limit":       {withByte(3, headerSize+11), errInvalidFrame},
		"4 GiB length":             {withByte(0, 0xff), errInvalidFrame},
	} {
		if _, err := readFrame(bytes.NewReader(c.b), 10); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestReadFrame_BoundsAllocationForForgedLength(t *testing.T) {
	const claimed = 1 << 30
	header := make([]byte, lengthSize+headerSize+10)
	binary.BigEndian.PutUint32(header, claimed)
	header[lengthSize] = byte(kindRequest)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := readFrame(bytes.NewReader(header), claimed); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("unexpected result: err = %v", err)
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 1<<20 {
		t.Errorf("allocated %d bytes for the first 10 bytes of a 1 GiB frame", grown)
	}
}

func FuzzFrame(f *testing.F) {
	f.Add(encodeFrame(f, frame{kindRequest, 1, []byte("abc")}))
	f.Add(append(encodeFrame(f, frame{kind: kindPing}), encodeFrame(f, frame{kindResponse, 2, nil})...))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		for {
			start := len(b) - r.Len()
			got, err := readFrame(r, 1<<16)
			if err != nil {
				return
			}
			if reencoded := encodeFrame(t, got); !bytes.Equal(reencoded, b[start:len(b)-r.Len()]) {
				t.Fatalf("%x decoded to %+v, which encodes to %x", b[start:], got, reencoded)
			}
		}
	})
}

func FuzzGreeting(f *testing.F) {
	f.Add(mustMarshal(greeting{Address{0, newAddress(membership.ServerID("a"), "a").Node, "a", "1.2.3.4:5", "[::1]:5"}, 512, minFrame, "0.2.0", false}))
	f.Fuzz(func(t *testing.T, b []byte) {
		g, err := decodeGreeting(b, "a")
		if err != nil {
			return
		}
		if _, err := decodeGreeting(mustMarshal(g), "a"); err != nil {
			t.Fatalf("%s was accepted but does not round-trip: %v", b, err)
		}
	})
}

func writeFrame(w io.Writer, f frame) error {
	_, err := w.Write(appendFrame(nil, f))
	return err
}
