package app

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/proc"
)

// predecessor describes the running daemon that a start would replace. What it holds is in use now,
// but will be free by then. The zero value holds nothing.
type predecessor struct {
	files     []fs.FileInfo
	listeners []listener // its Unix sockets, and the IP sockets of all processes
}

// listener is a listening socket.
type listener struct {
	network string // "unix", "tcp" or "udp"
	address string
	holder  socketHolder
}

type socketHolder int

const (
	heldByOther socketHolder = iota
	heldByPredecessor
	heldBySystemd // and passed to the predecessor, as it will be to the next daemon
)

// inspectPredecessor reads the state of a process from /proc, which works even if the process hangs
// or its socket does not admit this user. A pid of 0 means that no daemon is running.
func inspectPredecessor(pid int) (*predecessor, error) {
	p := &predecessor{}
	if pid == 0 {
		return p, nil
	}
	listeners, err := proc.ListListeners(pid)
	if err != nil {
		return nil, err
	}
	dir := fmt.Sprintf("/proc/%d", pid)
	descriptors, err := os.ReadDir(filepath.Join(dir, "fd"))
	if err != nil {
		return nil, err
	}
	sockets := make(map[uint64]bool) // by inode
	for _, descriptor := range descriptors {
		info, err := os.Stat(filepath.Join(dir, "fd", descriptor.Name()))
		switch {
		case errors.Is(err, fs.ErrNotExist): // closed in the meantime
		case err != nil:
			return nil, err
		case info.Mode().Type() == fs.ModeSocket:
			sockets[info.Sys().(*syscall.Stat_t).Ino] = true
		default:
			p.files = append(p.files, info)
		}
	}
	for _, l := range listeners {
		p.addListener(l, sockets[l.Inode])
	}
	return p, nil
}

func (p *predecessor) addListener(l proc.Listener, isOpen bool) {
	// The kernel reports the path that was bound, and the daemon binds a temporary one.
	address, hasTemporaryPath := strings.CutSuffix(l.Address, platform.TemporarySocketSuffix)
	holder := heldBySystemd
	switch {
	case !isOpen && l.Network == "unix":
		return
	case !isOpen:
		holder = heldByOther
	case hasTemporaryPath, l.UID == os.Geteuid():
		holder = heldByPredecessor
	}
	p.listeners = append(p.listeners, listener{l.Network, address, holder})
}

func (p *predecessor) hasOpen(file fs.FileInfo) bool {
	return slices.ContainsFunc(p.files, func(open fs.FileInfo) bool { return os.SameFile(open, file) })
}

// findConflicts returns the listeners that prevent binding an address.
func (p *predecessor) findConflicts(network, address string) (conflicts []listener) {
	for _, l := range p.listeners {
		if l.conflictsWith(network, address) {
			conflicts = append(conflicts, l)
		}
	}
	return conflicts
}

// conflictsWith requires a socket path or a resolved ip:port. Go binds a wildcard address for both
// IPv4 and IPv6.
func (l listener) conflictsWith(network, address string) bool {
	if l.network != network {
		return false
	}
	if network == "unix" {
		return l.address == address
	}
	a, b := netip.MustParseAddrPort(l.address), netip.MustParseAddrPort(address)
	return a.Port() == b.Port() && a.Port() != 0 &&
		(a.Addr() == b.Addr() || a.Addr().IsUnspecified() || b.Addr().IsUnspecified())
}
