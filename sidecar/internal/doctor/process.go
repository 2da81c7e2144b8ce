package doctor

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
)

// This file finds php-fpm's pools through /proc. `php-fpm -tt` is no alternative: it describes the
// files rather than the running pools, and appends their settings, including passwords, to the log.

// The titles of php-fpm's processes.
const (
	masterTitle = "php-fpm: master process"
	workerTitle = "php-fpm: pool "
)

// process is a php-fpm master or worker.
type process struct {
	pid, parent int
	title       string
	uid         string
	groups      []string // GIDs, starting with the primary one
}

func (p process) path(name string) string { return fmt.Sprintf("/proc/%d/%s", p.pid, name) }

func (p process) userName() string {
	if account, err := user.LookupId(p.uid); err == nil {
		return account.Username
	}
	return p.uid
}

// listProcesses returns the visible processes whose title has the given prefix.
func listProcesses(titlePrefix string) ([]process, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var found []process
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if p, ok := readProcess(pid, titlePrefix); ok {
			found = append(found, p)
		}
	}
	return found, nil
}

// readProcess returns false if the process has another title, has exited or is hidden.
func readProcess(pid int, titlePrefix string) (process, bool) {
	p := process{pid: pid}
	title, err := os.ReadFile(p.path("cmdline"))
	p.title = strings.TrimRight(string(title), "\x00 ")
	if err != nil || !strings.HasPrefix(p.title, titlePrefix) {
		return p, false
	}
	status, err := os.ReadFile(p.path("status"))
	for line := range strings.Lines(string(status)) {
		switch fields := strings.Fields(line); {
		case len(fields) < 2:
		case fields[0] == "PPid:":
			p.parent, err = strconv.Atoi(fields[1])
		case fields[0] == "Uid:":
			p.uid = fields[1]
		case fields[0] == "Gid:":
			p.groups = append(p.groups, fields[1])
		case fields[0] == "Groups:":
			p.groups = append(p.groups, fields[1:]...)
		}
	}
	return p, err == nil
}

// listSockets returns the inodes of the process's sockets.
func (p process) listSockets() ([]string, error) {
	entries, err := os.ReadDir(p.path("fd"))
	if err != nil {
		return nil, err
	}
	var inodes []string
	for _, entry := range entries {
		target, err := os.Readlink(p.path("fd/" + entry.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the descriptor may have been closed
			return nil, err
		}
		if inode, ok := strings.CutPrefix(target, "socket:["); ok {
			inodes = append(inodes, strings.TrimSuffix(inode, "]"))
		}
	}
	slices.Sort(inodes)
	return slices.Compact(inodes), nil
}

// hasReplacedExtension reports whether the extension's file has changed since it was loaded.
func (p process) hasReplacedExtension() (bool, error) {
	mappings, err := os.ReadFile(p.path("maps"))
	return strings.Contains(string(mappings), "/coatcheck.so (deleted)"), err
}

// listListeners returns the addresses of the listening sockets in this network namespace by inode,
// as "unix:/path" or "host:port".
func listListeners() (map[string]string, error) {
	const unixListening, tcpListening = "00010000", "0A"
	listeners := make(map[string]string)
	for _, protocol := range []string{"unix", "tcp", "tcp6"} {
		table, err := os.ReadFile("/proc/net/" + protocol)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 may be disabled
			return nil, err
		}
		for line := range strings.Lines(string(table)) {
			fields := strings.Fields(line)
			switch {
			case protocol == "unix" && len(fields) > 7 && fields[3] == unixListening:
				listeners[fields[6]] = "unix:" + strings.Join(fields[7:], " ")
			case protocol != "unix" && len(fields) > 9 && fields[3] == tcpListening:
				if listeners[fields[9]], err = parseTCPAddress(fields[1]); err != nil {
					return nil, err
				}
			}
		}
	}
	return listeners, nil
}

// parseTCPAddress converts an address of /proc/net/tcp, which consists of 32-bit words in native
// byte order, to one that can be dialed.
func parseTCPAddress(text string) (string, error) {
	hexHost, hexPort, _ := strings.Cut(text, ":")
	raw, hostErr := hex.DecodeString(hexHost)
	port, portErr := strconv.ParseUint(hexPort, 16, 16)
	if hostErr != nil || portErr != nil || len(raw) != net.IPv4len && len(raw) != net.IPv6len {
		return "", fmt.Errorf("malformed address %q in /proc/net", text)
	}
	for word := range slices.Chunk(raw, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	host, _ := netip.AddrFromSlice(raw)
	if host.IsUnspecified() { // php-fpm's IPv6 wildcard accepts IPv4 too
		host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.AddrPortFrom(host, uint16(port)).String(), nil
}
