package server

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The pure PHP client leaves a descriptor unread in every request that takes a lock.
func TestClose_ReleasesSocketsOfDepartedClients(t *testing.T) {
	if !platform.Native {
		t.Skip("unread descriptors are only tracked on Linux")
	}
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	check.Must(t, err)
	file, err := os.Open(os.DevNull)
	check.Must(t, err)
	defer file.Close()
	s := New(l, slog.New(slog.DiscardHandler), 0)
	s.MaxUnreadFiles = 1000
	defer s.Close()
	leaveUnread := func() (client net.Conn) {
		client, err := net.Dial("unix", l.Addr().String())
		check.Must(t, err)
		nc, err := l.Accept()
		check.Must(t, err)
		c, err := s.NewConn(nc, &echoConn{})
		check.Must(t, err)
		check.Must(t, c.PassFile(0, file, []byte("response")))
		c.Close()
		return client
	}

	const remaining = 5
	for range remaining {
		defer leaveUnread().Close()
	}
	for range 100 {
		leaveUnread().Close()
	}
	if kept := len(s.unread.orphans); kept <= remaining || kept > 2*remaining+1 {
		t.Errorf("%d sockets are kept for %d clients and the latest one that has left", kept, remaining)
	}
	if counted, kept := s.unread.countByUID[0], len(s.unread.orphans); counted != kept {
		t.Errorf("%d descriptors are counted for %d sockets", counted, kept)
	}
}
