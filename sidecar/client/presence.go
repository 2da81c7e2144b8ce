package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Presence shows the daemon that this process still runs and needs its bound locks, even after a
// restart of the daemon (docs/protocol.md). It does so until the process ends. The zero value is
// ready to use. It is not safe for concurrent use.
type Presence struct {
	file   *os.File // nil: the daemon gave none
	number int64
}

// Dial is like the function Dial. It is for a client that takes bound locks, or that reconnects to
// keep them.
func (p *Presence) Dial(ctx context.Context, path, name string) (*Client, error) {
	nc, err := connect(ctx, path)
	if err != nil {
		return nil, err
	}
	r := &receiver{UnixConn: nc.(*net.UnixConn)}
	c := &Client{path: path, nc: r, maxFrame: wire.DefaultMaxFrame}
	hello, err := c.greet(ctx, name, wire.Pair{Key: "presence", Value: p.number})
	if err != nil {
		return nil, err
	}
	number, _ := hello["presence"].(int64)
	if err := p.take(r.file, number); err != nil {
		c.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

// take locks the byte at number in file, and only then closes the old file. The file may be nil if
// number is 0.
func (p *Presence) take(file *os.File, number int64) error {
	if number != 0 {
		if file == nil {
			return errors.New("the daemon's file did not arrive")
		}
		byteOfOurs := unix.Flock_t{Type: unix.F_RDLCK, Whence: io.SeekStart, Start: number, Len: 1}
		if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &byteOfOurs); err != nil {
			return fmt.Errorf("lock a byte of the daemon's file: %w", err)
		}
	}
	if p.file != nil {
		p.file.Close()
	}
	p.file, p.number = file, number
	return nil
}

// receiver is a connection that stores a file descriptor that the daemon sends with its answer.
type receiver struct {
	*net.UnixConn
	file *os.File
}

func (r *receiver) Read(b []byte) (int, error) {
	control := make([]byte, unix.CmsgLen(4)) // room for one file
	n, size, _, _, err := r.ReadMsgUnix(b, control)
	if err != nil {
		return 0, err
	}
	messages, _ := unix.ParseSocketControlMessage(control[:size])
	for _, m := range messages {
		if files, err := unix.ParseUnixRights(&m); err == nil && len(files) > 0 {
			r.file = os.NewFile(uintptr(files[0]), "presence")
		}
	}
	return n, nil
}
