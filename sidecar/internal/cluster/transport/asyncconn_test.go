package transport

import (
	"io"
	"net"
	"testing"
	"time"
)

// deadlineConn reports each deadline for writes.
type deadlineConn struct {
	net.Conn
	deadlines chan time.Time
}

func (c deadlineConn) SetWriteDeadline(at time.Time) error {
	c.deadlines <- at
	return c.Conn.SetWriteDeadline(at)
}

// TestALargeWriteLeavesNoDeadline writes what the kernel does not take at once. Each part of it has
// a deadline, and none is left afterwards.
func TestALargeWriteLeavesNoDeadline(t *testing.T) {
	const parts = 10
	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	c := deadlineConn{near, make(chan time.Time, 2*parts)}
	b := make([]byte, parts*bufferSize)
	if _, err := newAsyncConn(c).Write(b); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(far, b); err != nil {
		t.Fatal(err)
	}
	for range parts {
		if (<-c.deadlines).IsZero() {
			t.Fatal("a part of the write has no deadline")
		}
	}
	if at := <-c.deadlines; !at.IsZero() {
		t.Errorf("after the write, the deadline %v is left", at)
	}
}
