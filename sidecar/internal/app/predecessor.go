package app

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/coatcheck/coatcheck/sidecar/internal/server"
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
	return p, errors.Join(p.readUnixListeners(dir, sockets), p.readIPListeners(dir, sockets))
}

// readUnixListeners does not use package procfs, which fails if any local user has bound a path
// that contains a newline.
func (p *predecessor) readUnixListeners(dir string, sockets map[uint64]bool) error {
	const listeningFlags = "00010000"
	table, err := os.ReadFile(filepath.Join(dir, "net/unix"))
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line) // Num RefCount Protocol Flags Type St Inode Path
		if len(fields) < 8 || fields[3] != listeningFlags {
			continue
		}
		if inode, err := strconv.ParseUint(fields[6], 10, 64); err != nil || !sockets[inode] {
			continue
		}
		// The kernel reports the path that was bound, and the daemon binds a temporary one.
		path, created := strings.CutSuffix(strings.Join(fields[7:], " "), server.TemporarySuffix)
		holder := heldBySystemd
		if created {
			holder = heldByPredecessor
		}
		p.listeners = append(p.listeners, listener{"unix", path, holder})
	}
	return nil
}

func (p *predecessor) readIPListeners(dir string, sockets map[uint64]bool) error {
	const stateListen, stateUnconnected = 10, 7
	proc, err := procfs.NewFS(dir)
	if err != nil {
		return err
	}
	tcp4, tcp4Err := proc.NetTCP()  //nolint:staticcheck // the service may not use netlink
	tcp6, tcp6Err := proc.NetTCP6() //nolint:staticcheck // the service may not use netlink
	udp4, udp4Err := proc.NetUDP()
	udp6, udp6Err := proc.NetUDP6()
	for _, err := range []error{tcp4Err, tcp6Err, udp4Err, udp6Err} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 may be disabled
			return err
		}
	}
	add := func(network string, state uint64, table procfs.NetIPSocket) {
		for _, row := range table {
			if row.St != state {
				continue
			}
			ip, _ := netip.AddrFromSlice(row.LocalAddr)
			l := listener{network: network, address: netip.AddrPortFrom(ip.Unmap(), uint16(row.LocalPort)).String()}
			switch {
			case !sockets[row.Inode]:
				l.holder = heldByOther
			case row.UID == uint64(os.Geteuid()):
				l.holder = heldByPredecessor
			default:
				l.holder = heldBySystemd
			}
			p.listeners = append(p.listeners, l)
		}
	}
	add("tcp", stateListen, procfs.NetIPSocket(slices.Concat(tcp4, tcp6)))
	add("udp", stateUnconnected, procfs.NetIPSocket(slices.Concat(udp4, udp6)))
	return nil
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
