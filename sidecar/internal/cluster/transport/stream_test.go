package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// slowReader limits the rate at which a connection is read.
type slowReader struct {
	io.Reader
	bytesPerSecond int
}

func (r slowReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	time.Sleep(time.Duration(n) * time.Second / time.Duration(r.bytesPerSecond))
	return n, err
}

// serveSlowLink serves a connection whose server reads 1 MiB per second, and returns its client.
func serveSlowLink(t *testing.T, h Handler) *conn {
	t.Helper()
	c, client, server := newPipe(t)
	c.Handle(h)
	for _, co := range []*conn{client, server} {
		co.limit = maxFrame
		co.peer.MaxFrame = maxFrame
	}
	server.in.Reset(slowReader{server.tls, 1 << 20})
	go client.serve(c)
	go server.serve(c)
	t.Cleanup(func() {
		client.cancel(net.ErrClosed)
		server.cancel(net.ErrClosed)
		time.Sleep(time.Second) // virtual; lets a slow read return
	})
	return client
}

func TestSendData_DelaysOnlyItsOwnStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large, sameStream, otherStream, heartbeat = 0, 1, 2, 3
		topics := make(chan byte, 4)
		half := bytes.Repeat([]byte("0123456789"), 200_000)
		client := serveSlowLink(t, messageFunc(func(_ uint64, topic byte, body []byte) {
			if topic == large && !bytes.Equal(body, slices.Concat(half, half)) {
				t.Error("the large message is corrupt")
			}
			topics <- topic
		}))
		start := time.Now()
		err := errors.Join(
			client.sendInStream(0, kindMessage, large, maxMessageBacklog, half, nil, half),
			client.sendInStream(0, kindMessage, sameStream, maxMessageBacklog, nil),
			client.sendInStream(1, kindMessage, otherStream, maxMessageBacklog, half[:2*chunkSize]),
			client.send(frame{kind: kindMessage, requestID: heartbeat}, maxMessageBacklog))
		if err != nil {
			t.Fatal(err)
		}
		got := []byte{<-topics, <-topics}
		if took := time.Since(start); took > 500*time.Millisecond {
			t.Errorf("the small messages took %v", took)
		}
		if got = append(got, <-topics, <-topics); !bytes.Equal(got, []byte{heartbeat, otherStream, large, sameStream}) {
			t.Errorf("order of arrival = %v", got)
		}
	})
}

func TestCall_DoesNotTimeOutWhileItMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := serveSlowLink(t, requestFunc(echo))
		request := bytes.Repeat([]byte("0123456789"), 1<<20)
		if response, err := client.roundTrip(t.Context(), request); err != nil || !bytes.Equal(response, request) {
			t.Errorf("a request that takes 10 s returned %d bytes, %v", len(response), err)
		}
	})
}

func TestCall_StopsSendingWhenCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := serveSlowLink(t, requestFunc(echo))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if _, err := client.roundTrip(ctx, make([]byte, 4<<20)); !errors.Is(err, ErrNoResponse) {
			t.Fatalf("canceled request: %v", err)
		}
		request := bytes.Repeat([]byte("x"), 4<<20)
		if response, err := client.roundTrip(t.Context(), request); err != nil || !bytes.Equal(response, request) {
			t.Errorf("the next request returned %d bytes, %v", len(response), err)
		}
		if took := time.Since(start); took > 6*time.Second {
			t.Errorf("both requests took %v, so the first was sent completely", took)
		}
	})
}

func TestReassembler_RejectsMalformedChunks(t *testing.T) {
	for name, chunk := range map[string][]byte{
		"short header": {0},
		"excess bytes": append(appendFrame(nil, frame{kind: kindRequest}), 0),
		"nested chunk": appendFrame(nil, frame{kind: kindChunk}),
		"over limit":   appendFrameHeader(nil, kindRequest, 1, minFrame+1),
	} {
		if _, _, err := make(reassembler).add(MessageStreams, chunk, minFrame); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
