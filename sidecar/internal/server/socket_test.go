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
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func newSocketPair(t *testing.T) (server, client net.Conn) {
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
	t.Cleanup(func() {
		server.Close()
		client.Close()
	})
	return server, client
}

func newOutputQuota(limit int64) *tenant.MemoryQuota {
	return &tenant.New("a", tenant.Limits{OutputBuffer: limit}).OutputBuffer
}

func available(m *tenant.MemoryQuota) int64 { return m.Limit() - m.Used() }

func newTestSocket(t *testing.T, nc net.Conn, timeout time.Duration, outputQuota *tenant.MemoryQuota) *socket {
	t.Helper()
	s, err := newSocket(nc, timeout)
	check.Must(t, err)
	s.outputQuota = outputQuota
	return s
}

// blockingSize exceeds the kernel's socket buffer.
const blockingSize = 4 << 20

func TestWrite_ChargesQuotaWhileBlocked(t *testing.T) {
	server, client := newSocketPair(t)
	quota := newOutputQuota(blockingSize)
	s := newTestSocket(t, server, 30*time.Second, quota)
	if err := s.write(make([]byte, 100), 0); err != nil || available(quota) != blockingSize {
		t.Fatalf("non-blocking write: %v, %d bytes available", err, available(quota))
	}
	written := make(chan error, 1)
	go func() { written <- s.write(make([]byte, blockingSize), 0) }()
	check.Eventually(t, "the blocked write is charged", func() bool { return available(quota) == 0 })
	if _, err := io.CopyN(io.Discard, client, blockingSize+100); err != nil {
		t.Fatal(err)
	}
	if err := <-written; err != nil || available(quota) != blockingSize {
		t.Errorf("completed write: %v, %d bytes available", err, available(quota))
	}
}

func TestWrite_DoesNotChargeReservedBytes(t *testing.T) {
	server, client := newSocketPair(t)
	quota := newOutputQuota(blockingSize)
	quota.ForceAcquire(blockingSize) // the caller's reservation
	s := newTestSocket(t, server, 30*time.Second, quota)
	written := make(chan error, 1)
	go func() { written <- s.write(make([]byte, blockingSize), blockingSize) }()
	if _, err := io.CopyN(io.Discard, client, blockingSize); err != nil {
		t.Fatal(err)
	}
	if err := <-written; err != nil || available(quota) != 0 {
		t.Errorf("reserved write: %v, %d bytes available", err, available(quota))
	}
	if err := s.write(make([]byte, blockingSize), 0); !errors.Is(err, errOutputBufferFull) {
		t.Errorf("unreserved write: got %v, want errOutputBufferFull", err)
	}
}

func TestWrite_FailsFastOverQuota(t *testing.T) {
	server, _ := newSocketPair(t)
	quota := newOutputQuota(blockingSize - 1)
	s := newTestSocket(t, server, 30*time.Second, quota)
	if err := s.write(make([]byte, blockingSize), 0); !errors.Is(err, errOutputBufferFull) || available(quota) != blockingSize-1 {
		t.Errorf("got %v, %d bytes available", err, available(quota))
	}
}

func TestWrite_TimeoutReleasesQuota(t *testing.T) {
	server, _ := newSocketPair(t)
	quota := newOutputQuota(blockingSize)
	s := newTestSocket(t, server, 10*time.Millisecond, quota)
	if err := s.write(make([]byte, blockingSize), 0); !errors.Is(err, os.ErrDeadlineExceeded) || available(quota) != blockingSize {
		t.Errorf("got %v, %d bytes available", err, available(quota))
	}
}
