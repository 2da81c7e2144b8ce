// Package proc inspects the sockets of running processes through Linux's /proc.
package proc

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// ErrUnsupported is returned by ListListeners on a platform without /proc.
var ErrUnsupported = errors.New("inspecting processes requires Linux")

// Listener is a listening stream socket.
type Listener struct {
	Network string // "unix" or "tcp"
	Address string // the path as it was bound, or ip:port
	Inode   uint64
}

// ListListeners returns the listeners in the network namespace of a process, whoever holds them.
func ListListeners(pid int) ([]Listener, error) {
	if !platform.Native {
		return nil, ErrUnsupported
	}
	dir := fmt.Sprintf("/proc/%d", pid)
	unix, unixErr := listUnixListeners(dir)
	ip, ipErr := listIPListeners(dir)
	return slices.Concat(unix, ip), errors.Join(unixErr, ipErr)
}

// listUnixListeners does not use package procfs, which truncates a path at its first space, and fails
// if any local user has bound a path that contains a newline.
func listUnixListeners(dir string) (listeners []Listener, err error) {
	const listeningFlags = "00010000"
	table, err := os.ReadFile(dir + "/net/unix")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line) // Num RefCount Protocol Flags Type St Inode Path
		if len(fields) < 8 || fields[3] != listeningFlags {
			continue
		}
		if inode, err := strconv.ParseUint(fields[6], 10, 64); err == nil {
			listeners = append(listeners, Listener{Network: "unix", Address: strings.Join(fields[7:], " "), Inode: inode})
		}
	}
	return listeners, nil
}

func listIPListeners(dir string) (listeners []Listener, err error) {
	const stateListen = 10
	tables, err := procfs.NewFS(dir)
	if err != nil {
		return nil, err
	}
	tcp4, tcp4Err := tables.NetTCP()  //nolint:staticcheck // the service may not use netlink
	tcp6, tcp6Err := tables.NetTCP6() //nolint:staticcheck // the service may not use netlink
	for _, err := range []error{tcp4Err, tcp6Err} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 may be disabled
			return nil, err
		}
	}
	for _, row := range slices.Concat(tcp4, tcp6) {
		if row.St == stateListen {
			ip, _ := netip.AddrFromSlice(row.LocalAddr)
			address := netip.AddrPortFrom(ip.Unmap(), uint16(row.LocalPort))
			listeners = append(listeners, Listener{Network: "tcp", Address: address.String(), Inode: row.Inode})
		}
	}
	return listeners, nil
}
