// Package liveness reports, after the daemon was killed and restarted, whether a client from before
// the restart still needs its locks. The kernel stores the answer in the meantime.
//
// # Model
//
// A daemon with a data directory sends each client an open file of that directory and a number,
// over the socket. During a request that may hold bound locks, the client has a read lock on the
// byte at that offset. The kernel removes the read lock when the process dies. The journal stores
// the number with each bound lock. So after a restart the daemon can ask the kernel whether the
// client still runs.
//
// The client needs no access to the data directory, nor the same PID or mount namespace.
//
// # Guarantees
//
//   - A client that has the lock on its byte is not reported as gone.
//   - Clients of one File cannot change the answer for those of another.
//   - No clock is needed.
//
// # Does not guarantee
//
//   - That a dead client is reported as gone: another client of the same File can lock all bytes.
package liveness

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// File is the file that the clients of one tenant lock. It is safe for concurrent use.
type File struct {
	path   string
	file   *os.File
	family int64 // the high bits of all numbers of this file
	run    int64 // the bits behind them, of this daemon
	last   atomic.Int64
}

// A number consists of the file's family, which tells it from the files of other hosts and from
// copies, the daemon's run, and a count of the run's clients.
const (
	countBits  = 24
	familyFrom = countBits + 16
)

// Open opens the file at path and creates it if it is missing. Only the daemon may be able to write
// to the directory.
func Open(path string) (*File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	family, err := familyOf(f)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var run [2]byte
	rand.Read(run[:])
	return &File{
		path: path, file: f, family: family, run: int64(binary.LittleEndian.Uint16(run[:])) << countBits,
	}, nil
}

// familyOf computes the family from random bytes in the file and from its inode number. A copy of
// the file has another inode, and so another family. An empty file gets new random bytes.
func familyOf(f *os.File) (int64, error) {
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
	return int64(h.Sum64()&math.MaxInt64) >> familyFrom << familyFrom, nil
}

// Give returns an open file for a client, and the client's number. The caller must close the file.
// A client that still uses an earlier number of this File keeps that number; 0 means no earlier
// number.
func (f *File) Give(earlier int64) (*os.File, int64, error) {
	file, err := os.OpenFile(f.path, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, 0, err
	}
	if f.has(earlier) {
		return file, earlier, nil
	}
	return file, f.family | f.run | f.last.Add(1)&(1<<countBits-1), nil
}

func (f *File) has(number int64) bool {
	return number != 0 && number>>familyFrom<<familyFrom == f.family
}

// Present reports whether a client has locked the byte of that number. known is false if this
// cannot be told, and for numbers that this run of the daemon gave: the daemon watches the
// connections of its own clients, and may still have to read requests from them.
func (f *File) Present(number int64) (present, known bool) {
	if !f.has(number) || number&^(1<<countBits-1) == f.family|f.run {
		return false, false
	}
	other := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart, Start: number, Len: 1}
	// Control keeps the file open during the call. A daemon that stops closes it while clients
	// still ask for locks, and another file could get its descriptor.
	raw, err := f.file.SyscallConn()
	if err == nil {
		var asked error
		err = raw.Control(func(fd uintptr) { asked = unix.FcntlFlock(fd, unix.F_OFD_GETLK, &other) })
		err = errors.Join(err, asked)
	}
	return err == nil && other.Type != unix.F_UNLCK, err == nil
}

// Close closes the daemon's file. The files of the clients stay open.
func (f *File) Close() error { return f.file.Close() }
