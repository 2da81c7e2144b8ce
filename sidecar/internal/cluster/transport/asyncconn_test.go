package transport

import (
	"io"
	"net"
	"testing"
	"time"
)

// deadlineConn records calls to SetWriteDeadline.
type deadlineConn struct {
	net.Conn
	deadlines chan time.Time
}

func (c deadlineConn) SetWriteDeadline(at time.Time) error {
	c.deadlines <- at
	return c.Conn.SetWriteDeadline(at)
}

func TestAsyncConn_ClearsDeadlineAfterChunkedWrite(t *testing.T) {
	const chunks = 10
	local, remote := net.Pipe()
	defer local.Close()
	defer remote.Close()
	c := deadlineConn{local, make(chan time.Time, 2*chunks)}
	b := make([]byte, chunks*bufferSize)
	if _, err := newAsyncConn(c).Write(b); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(remote, b); err != nil {
		t.Fatal(err)
	}
	for range chunks {
		if (<-c.deadlines).IsZero() {
			t.Fatal("chunk written without a deadline")
		}
	}
	if at := <-c.deadlines; !at.IsZero() {
		t.Errorf("deadline after write = %v, want none", at)
	}
}
