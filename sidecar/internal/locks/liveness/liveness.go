// Package liveness lets a restarted daemon determine whether the clients of its predecessor still
// need their locks. The state lives in kernel file locks, so it survives a daemon crash.
//
// # Model
//
// During the handshake the daemon passes each client an ID and a descriptor of a private
// file. While the client may hold bound locks, it keeps a read lock on the byte whose offset
// is its ID. The kernel releases that lock when the process exits. The journal records the ID with
// each bound lock, so a restarted daemon can probe the byte.
//
// Clients need no access to the file's directory, and may be in other PID or mount namespaces.
//
// PIDs would not do, because workers outlive their requests. Neither would flock on a path, which
// open_basedir forbids.
//
// Hosts made from one disk image have identical files, so each grant also records a scope. A cluster node
// probes only the holders of its own scope, and leaves those of a clone or an earlier boot to their leases.
//
// Linux counts passed but unread descriptors against the sender's RLIMIT_NOFILE, even after it closes the
// connection, so each tenant and user has a share. They have no timeout, because a slow pure PHP request
// needs its own.
//
// # Guarantees
//
//   - A running client that holds the lock on its byte is never reported as dead.
//   - Clients of one File cannot affect the result for clients of another.
//   - The result does not depend on clocks.
//
// # Does not guarantee
//
//   - That a dead client is detected: another client of the same File can lock every byte.
//   - That a block-level copy of the file rejects the IDs of the original; see [File.Scope].
package liveness

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// File is the liveness file of one tenant. It is safe for concurrent use.
type File struct {
	path     string
	file     *os.File
	info     os.FileInfo
	scope    uint64
	fileID   int64 // shifted to its position in a client ID
	runID    int64 // shifted to its position in a client ID
	sequence atomic.Int64
}

// From the most significant bit, a client ID consists of a 23-bit file ID, a 16-bit run ID that is
// chosen randomly at startup, a 23-bit sequence number and visiblePIDFlag.
const (
	sequenceBits = 24
	sequenceMask = 1<<sequenceBits - 1
	fileIDShift  = sequenceBits + 16

	// visiblePIDFlag marks a client whose PID is valid in the daemon's PID namespace.
	visiblePIDFlag = 1
)

// Open opens or creates the file at path. Other users may have write access to its directory.
func Open(path string) (*File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := claimFile(f)
	if err != nil {
		f.Close()
		return nil, err
	}
	fileID, err := deriveFileID(f)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("identify liveness file %s: %w", path, err)
	}
	var runID [2]byte
	rand.Read(runID[:])
	return &File{
		path:   path,
		file:   f,
		info:   info,
		scope:  deriveScope(info),
		fileID: fileID,
		runID:  int64(binary.LittleEndian.Uint16(runID[:])) << sequenceBits,
	}, nil
}

// claimFile rejects a file that another user may have planted. It also restores the mode, because
// Kubernetes grants the group access to all files of a volume.
func claimFile(f *os.File) (os.FileInfo, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	st := info.Sys().(*syscall.Stat_t)
	isOwned := int(st.Uid) == os.Geteuid()
	if !info.Mode().IsRegular() || st.Nlink != 1 || !isOwned {
		return nil, fmt.Errorf("liveness file %s is a link, a special file or owned by another user; remove it", f.Name())
	}
	return info, f.Chmod(0o600)
}

// deriveFileID hashes a random seed stored in the file, creating it if necessary, and the inode
// number. A file that was recreated or restored from a backup therefore has another ID.
func deriveFileID(f *os.File) (int64, error) {
	var b [16]byte
	if _, err := f.ReadAt(b[:8], 0); errors.Is(err, io.EOF) {
		rand.Read(b[:8])
		if _, err := f.WriteAt(b[:8], 0); err != nil {
			return 0, err
		}
	} else if err != nil {
		return 0, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return 0, err
	}
	binary.LittleEndian.PutUint64(b[8:], st.Ino)
	h := fnv.New64a()
	h.Write(b[:])
	return int64(h.Sum64()&math.MaxInt64) >> fileIDShift << fileIDShift, nil
}

// deriveScope hashes what the kernel's file locks belong to. Virtual machines from one disk image
// differ in the boot ID, and containers on one kernel in the device. If the boot ID is hidden, every
// start counts as a reboot.
func deriveScope(info os.FileInfo) uint64 {
	bootID := cmp.Or(clock.ReadHost().BootID, rand.Text())
	st := info.Sys().(*syscall.Stat_t)
	h := fnv.New64a()
	h.Write(fmt.Appendf(nil, "%s %d %d", bootID, st.Dev, st.Ino))
	return h.Sum64()
}

// Scope identifies this copy of the file until the host reboots. IsAlive cannot see the byte locks
// of another scope, and may report their running clients as dead.
func (f *File) Scope() uint64 { return f.scope }

// Register returns a descriptor and an ID for a client. The caller must close the descriptor. A
// reconnecting client keeps previousID if it was issued for this file; a new client passes 0.
// isPIDVisible states that the kernel has reported the client's PID, and that its locks end with that process.
func (f *File) Register(previousID int64, isPIDVisible bool) (*os.File, int64, error) {
	file, err := f.reopen()
	if err != nil {
		return nil, 0, err
	}
	if f.ownsID(previousID) {
		return file, previousID, nil
	}
	id := f.fileID | f.runID | (f.sequence.Add(1)<<1)&sequenceMask
	if isPIDVisible {
		id |= visiblePIDFlag
	}
	return file, id, nil
}

// reopen returns a new open file description, so that each client has its own file locks.
func (f *File) reopen() (*os.File, error) {
	file, err := os.OpenFile(f.path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && !os.SameFile(info, f.info) {
		err = fmt.Errorf("liveness file %s was replaced", f.path)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

func (f *File) ownsID(id int64) bool {
	return id != 0 && id>>fileIDShift<<fileIDShift == f.fileID
}

// IsAlive reports whether the client is running and holds the lock on its byte, which a child of
// the pure PHP client inherits. known is false if the probe fails, if id belongs to another file,
// or if the current run issued it. Current clients are tracked by their connections, which may still
// contain unread requests after the process has exited.
func (f *File) IsAlive(id int64, pid int) (alive, known bool) {
	if !f.ownsID(id) || id&^sequenceMask == f.fileID|f.runID {
		return false, false
	}
	if id&visiblePIDFlag != 0 && errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
		return false, true
	}
	return f.probe(id)
}

// IsLocked reports whether any process certainly has the lock on a client's byte.
func (f *File) IsLocked(id int64) bool {
	isLocked, _ := f.probe(id)
	return isLocked
}

func (f *File) probe(id int64) (alive, known bool) {
	// Control pins the descriptor. Otherwise a concurrent Close during shutdown could let an
	// unrelated file reuse it.
	raw, err := f.file.SyscallConn()
	if err != nil {
		return false, false
	}
	var probeErr error
	err = raw.Control(func(fd uintptr) { alive, probeErr = platform.IsByteLocked(fd, id) })
	if err != nil || probeErr != nil {
		return false, false
	}
	return alive, true
}

// Close closes the daemon's descriptor. Those passed to clients remain open.
func (f *File) Close() error { return f.file.Close() }
