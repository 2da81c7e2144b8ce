package server

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tests/check"
)

// pair returns the two ends of a connection.
func pair(t *testing.T) (server, client net.Conn) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	check.Must(t, err)
	defer l.Close()
	if client, err = net.Dial("unix", path); err != nil {
		t.Fatal(err)
	}
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close(); client.Close() })
	return server, client
}

// budget returns the memory for answers of a tenant.
func budget(limit int64) *tenant.Memory {
	return &tenant.New("a", tenant.Limits{Unread: limit}, nil).Unread
}

func left(m *tenant.Memory) int64 { return m.Limit() - m.Used() }

// socketOf returns the socket of a connection whose answers count against unread.
func socketOf(t *testing.T, nc net.Conn, timeout time.Duration, unread *tenant.Memory) *socket {
	t.Helper()
	s, err := newSocket(nc, timeout)
	check.Must(t, err)
	s.unread = unread
	return s
}

const large = 4 << 20 // more than the kernel takes at once

func TestWhatThePeerDoesNotTakeIsCharged(t *testing.T) {
	server, client := pair(t)
	budget := budget(large)
	s := socketOf(t, server, 30*time.Second, budget)
	if err := s.write(make([]byte, 100), 0); err != nil || left(budget) != large {
		t.Fatalf("what is taken at once: %v, %d left", err, left(budget))
	}
	written := make(chan error, 1)
	go func() { written <- s.write(make([]byte, large), 0) }()
	check.Until(t, "it waits", func() bool { return left(budget) == 0 })
	if _, err := io.CopyN(io.Discard, client, large+100); err != nil {
		t.Fatal(err)
	}
	if err := <-written; err != nil || left(budget) != large {
		t.Errorf("after it was read: %v, %d left", err, left(budget))
	}
}

// TestWhatIsPaidIsNotChargedAgain: only the bytes above paid are taken from the budget.
func TestWhatIsPaidIsNotChargedAgain(t *testing.T) {
	server, client := pair(t)
	budget := budget(large)
	budget.Add(large) // the caller took it all
	s := socketOf(t, server, 30*time.Second, budget)
	written := make(chan error, 1)
	go func() { written <- s.write(make([]byte, large), large) }()
	if _, err := io.CopyN(io.Discard, client, large); err != nil {
		t.Fatal(err)
	}
	if err := <-written; err != nil || left(budget) != 0 {
		t.Errorf("%v, %d left", err, left(budget))
	}
	if err := s.write(make([]byte, large), 0); !errors.Is(err, errUnread) {
		t.Errorf("the next one, which is not paid: %v", err)
	}
}

func TestWhatDoesNotFitTheBudgetIsNotWaitedFor(t *testing.T) {
	server, _ := pair(t)
	budget := budget(large - 1)
	s := socketOf(t, server, 30*time.Second, budget)
	if err := s.write(make([]byte, large), 0); !errors.Is(err, errUnread) || left(budget) != large-1 {
		t.Errorf("got %v, %d left", err, left(budget))
	}
}

func TestWhoDoesNotReadIsGivenUpAndChargedNoMore(t *testing.T) {
	server, _ := pair(t)
	budget := budget(large)
	s := socketOf(t, server, 10*time.Millisecond, budget)
	if err := s.write(make([]byte, large), 0); !errors.Is(err, os.ErrDeadlineExceeded) || left(budget) != large {
		t.Errorf("got %v, %d left", err, left(budget))
	}
}
