package preflight

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
)

// predecessor is the running daemon that a reload replaces. It is observed through /proc, because
// the daemon's user may not be allowed to connect to a socket that systemd created.
type predecessor struct {
	pid       int
	files     map[int]fs.FileInfo      // open files and sockets, by descriptor
	ports     map[string][]boundSocket // all listeners of the host, by "tcp" or "udp"
	inherited [][]string               // the candidate addresses of each socket that systemd passed
}

type boundSocket struct {
	address *net.TCPAddr // also for UDP
	inode   uint64
}

func inspectPredecessor(pid int) (p *predecessor, err error) {
	p = &predecessor{pid: pid}
	if p.files, err = statOpenFiles(pid); err != nil {
		return nil, err
	}
	if p.ports, err = listBoundSockets(); err != nil {
		return nil, err
	}
	if p.inherited, err = p.listInherited(); err != nil {
		return nil, err
	}
	return p, nil
}

func statOpenFiles(pid int) (map[int]fs.FileInfo, error) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	files := make(map[int]fs.FileInfo)
	for _, entry := range entries {
		descriptor, err := strconv.Atoi(entry.Name())
		if err != nil {
			return nil, err
		}
		info, err := os.Stat(dir + entry.Name())
		if errors.Is(err, fs.ErrNotExist) { // closed since the listing
			continue
		}
		if err != nil {
			return nil, err
		}
		files[descriptor] = info
	}
	return files, nil
}

func listBoundSockets() (map[string][]boundSocket, error) {
	const tcpListenState = 10
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	tcp4, tcp4Err := proc.NetTCP()  //nolint:staticcheck // the suggested netlink is blocked by the unit's sandbox
	tcp6, tcp6Err := proc.NetTCP6() //nolint:staticcheck // likewise
	udp4, udp4Err := proc.NetUDP()
	udp6, udp6Err := proc.NetUDP6()
	for _, err := range []error{tcp4Err, tcp6Err, udp4Err, udp6Err} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 may be disabled
			return nil, err
		}
	}
	ports := make(map[string][]boundSocket)
	add := func(network string, ip net.IP, port, inode uint64) {
		ports[network] = append(ports[network], boundSocket{address: &net.TCPAddr{IP: ip, Port: int(port)}, inode: inode})
	}
	for _, s := range slices.Concat(tcp4, tcp6) {
		if s.St == tcpListenState {
			add("tcp", s.LocalAddr, s.LocalPort, s.Inode)
		}
	}
	for _, s := range slices.Concat(udp4, udp6) {
		add("udp", s.LocalAddr, s.LocalPort, s.Inode)
	}
	return ports, nil
}

// listInherited relies on package app, which keeps the original descriptors open.
func (p *predecessor) listInherited() (addresses [][]string, err error) {
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.pid))
	if err != nil {
		return nil, err
	}
	count := 0
	for variable := range strings.SplitSeq(string(environment), "\x00") {
		if value, found := strings.CutPrefix(variable, "LISTEN_FDS="); found {
			count, _ = strconv.Atoi(value) // the daemon also ignores an invalid count
		}
	}
	candidatesByInode, err := listUnixSockets()
	if err != nil {
		return nil, err
	}
	for _, s := range p.ports["tcp"] {
		candidatesByInode[s.inode] = []string{s.address.String()}
	}
	for i := range count {
		if candidates, found := candidatesByInode[socketInode(p.files[resource.FirstInheritedDescriptor+i])]; found {
			addresses = append(addresses, candidates)
		}
	}
	return addresses, nil
}

// listUnixSockets returns the candidate paths of the host's Unix sockets by inode. Any user can add
// lines with a newline in a path, so only one candidate is real. Unlike procfs, it accepts paths with
// spaces and skips malformed lines.
func listUnixSockets() (map[uint64][]string, error) {
	const inodeColumn = 6 // followed by the path, if there is one
	table, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return nil, err
	}
	paths := make(map[uint64][]string)
	for line := range strings.SplitSeq(string(table), "\n") {
		columns := strings.Fields(line)
		if len(columns) <= inodeColumn+1 {
			continue
		}
		if inode, err := strconv.ParseUint(columns[inodeColumn], 10, 64); err == nil && inode != 0 {
			paths[inode] = append(paths[inode], strings.Join(columns[inodeColumn+1:], " "))
		}
	}
	return paths, nil
}

// socketInode returns 0 unless file is a socket.
func socketInode(file fs.FileInfo) uint64 {
	if file == nil || file.Mode().Type() != fs.ModeSocket {
		return 0
	}
	return file.Sys().(*syscall.Stat_t).Ino
}

func (p *predecessor) hasSocket(inode uint64) bool {
	for _, file := range p.files {
		if socketInode(file) == inode {
			return true
		}
	}
	return false
}

func (p *predecessor) hasOpen(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	for _, file := range p.files {
		if os.SameFile(file, info) {
			return true
		}
	}
	return false
}

// checkPort returns an error unless address can be bound once the predecessor has stopped.
func (p *predecessor) checkPort(network, address string) error {
	if err := probePort(network, address); !errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	wanted, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return err
	}
	var own, foreign int
	for _, s := range p.ports[network] {
		switch {
		case !portsConflict(wanted, s.address):
		case p.hasSocket(s.inode):
			own++
		default:
			foreign++
		}
	}
	// A specific address has only one holder, but a wildcard can collide with several.
	if own == 0 || isWildcard(wanted.IP) && foreign > 0 {
		return fmt.Errorf("another process uses the %s address %s; stop it or choose another address", strings.ToUpper(network), address)
	}
	return nil
}
