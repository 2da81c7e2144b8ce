// Package client is a Go client for the coatcheck protocol on a Unix socket.
// docs/protocol.md lists the methods with their parameters and results.
//
//	c, err := client.Dial(ctx, "/run/coatcheck/coatcheck.sock", "my-tool")
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	value, err := c.Call(ctx, "kv.get", client.NewParams("key", "greeting"))
//
// The client never reconnects and never retries a request.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	// responseOverhead is the number of bytes by which a response may exceed the daemon's frame
	// limit. It leaves room for the fields that accompany a value of the maximum size.
	responseOverhead = 8 << 10
	minReadBuffer    = 4 << 10
)

// Client is a connection to a daemon. It is not safe for concurrent use.
type Client struct {
	path      string
	conn      net.Conn
	requestID uint32 // of the most recent request
	readBuf   []byte
	writeBuf  []byte
	maxFrame  int // in bytes, as announced by the daemon

	minorVersion int // of the daemon's protocol
}

// Dial connects to the socket at path and performs the handshake. name identifies the client in the
// daemon's logs and lock listings.
func Dial(ctx context.Context, path, name string) (*Client, error) {
	return dialWithParams(ctx, path, name, nil)
}

// DialAs is like [Dial], but the client accesses the sessions of the given user (a name or UID).
// The daemon refuses this unless the caller is that user, root or the daemon's own user.
func DialAs(ctx context.Context, path, name, user string) (*Client, error) {
	return dialWithParams(ctx, path, name, NewParams("user", user))
}

func dialWithParams(ctx context.Context, path, name string, extra Params) (*Client, error) {
	conn, err := dialSocket(ctx, path)
	if err != nil {
		return nil, err
	}
	c := newClient(path, conn)
	if _, err := c.sendHello(ctx, name, name, extra); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func newClient(path string, conn net.Conn) *Client {
	return &Client{path: path, conn: conn, maxFrame: wire.DefaultMaxFrame}
}

func dialSocket(ctx context.Context, path string) (*net.UnixConn, error) {
	var dialer net.Dialer
	conn, err := dialer.DialUnix(ctx, "unix", nil, &net.UnixAddr{Net: "unix", Name: path})
	switch {
	case err == nil:
		if err := checkDaemonUser(conn, path); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return conn, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("no daemon at %s: no such socket; check the path and that coatcheck is running", path)
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, fmt.Errorf("no daemon at %s: %w; start coatcheck", path, syscall.ECONNREFUSED)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("connect to %s: permission denied; either this user has no access to the socket or its directory, "+
			"or SELinux denies the connection; check the socket's group and the audit log", path)
	default:
		return nil, fmt.Errorf("connect to %s: %w", path, err)
	}
}

// checkDaemonUser keeps root from sending sessions to, or taking a backup from, whichever user was
// first to bind path in a world-writable directory such as /tmp.
func checkDaemonUser(conn *net.UnixConn, path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var peer platform.Peer
	var peerErr error
	err = raw.Control(func(fd uintptr) { peer, peerErr = platform.ReadPeer(fd) })
	dir, dirErr := os.Stat(filepath.Dir(path))
	if err := errors.Join(err, peerErr, dirErr); err != nil {
		return fmt.Errorf("identify the daemon at %s: %w", path, err)
	}
	const worldWritable = 0o002
	ownsDirectory := peer.UID == int(dir.Sys().(*syscall.Stat_t).Uid)
	if peer.UID == 0 || ownsDirectory || dir.Mode()&worldWritable == 0 {
		return nil
	}
	return fmt.Errorf("%s is served by user %d in a directory where any user could have created it; "+
		"run the command as that user, or move the socket", path, peer.UID)
}

// MaxFrame returns the daemon's limit on the size of a request, in bytes.
func (c *Client) MaxFrame() int { return c.maxFrame }

// MinorVersion tells which parameters the daemon accepts; see wire.MinorVersion.
func (c *Client) MinorVersion() int { return c.minorVersion }

// sendHello performs the handshake and returns the daemon's response.
func (c *Client) sendHello(ctx context.Context, name, sapi string, extra Params) (wire.HelloResponse, error) {
	params := NewParams("version", ProtocolVersion, "client", name, "pid", os.Getpid(), "sapi", sapi)
	var hello wire.HelloResponse
	if err := c.CallInto(ctx, "hello", append(params, extra...), &hello); err != nil {
		return wire.HelloResponse{}, err
	}
	c.maxFrame = cmp.Or(hello.MaxFrame, c.maxFrame)
	c.minorVersion = hello.MinorVersion
	return hello, nil
}

// Close closes the connection, which releases the locks that are bound to it.
func (c *Client) Close() error { return c.conn.Close() }

// Call sends a request and returns its result, which is composed of nil, bool, int64, uint64,
// string, []byte, []any and map[string]any.
//
// It returns an [*Error] if the daemon responds with an error or the request exceeds the frame
// limit. After any other error the outcome of the request is unknown and the Client must be closed.
// If ctx is done first, the error wraps [context.Canceled] or [context.DeadlineExceeded].
func (c *Client) Call(ctx context.Context, method string, params Params) (any, error) {
	_, result, err := c.roundTrip(ctx, method, params)
	return result, err
}

// CallInto is like [Client.Call], but decodes the result into the value that dst points to. The
// fields of a struct are matched by their json tags, and unknown fields are ignored.
func (c *Client) CallInto(ctx context.Context, method string, params Params, dst any) error {
	frame, _, err := c.roundTrip(ctx, method, params)
	if err != nil {
		return err
	}
	if err := wire.DecodeResult(frame, dst); err != nil {
		return fmt.Errorf("%s at %s: %w", method, c.path, err)
	}
	return nil
}

// roundTrip sends a request, and returns the response both as a frame and as a generic result. The
// frame is valid until the next request.
func (c *Client) roundTrip(ctx context.Context, method string, params Params) (frame []byte, result any, err error) {
	c.requestID++
	c.writeBuf = AppendRequest(c.writeBuf[:0], c.requestID, method, params)
	if size := len(c.writeBuf) - HeaderSize; size > c.maxFrame {
		return nil, nil, wire.TooLargeError("the request", size, c.maxFrame)
	}
	deadline, _ := ctx.Deadline() // the zero time clears the previous deadline
	c.conn.SetDeadline(deadline)
	stopWatching := c.watchContext(ctx)
	defer stopWatching()

	if _, err := c.conn.Write(c.writeBuf); err != nil {
		return nil, nil, c.wrapIOError(ctx, method, err)
	}
	frame, err = c.readFrame()
	if err != nil {
		return nil, nil, c.wrapIOError(ctx, method, err)
	}
	id, result, err := DecodeResponse(frame)
	if err == nil && id != c.requestID {
		return nil, nil, fmt.Errorf("%s at %s: response has ID %d, expected %d", method, c.path, id, c.requestID)
	}
	return frame, result, err
}

// Idle monitors the connection between requests. It returns nil after d or when ctx is done, and an
// error as soon as the daemon closes the connection.
func (c *Client) Idle(ctx context.Context, d time.Duration) error {
	c.conn.SetReadDeadline(time.Now().Add(d))
	stopWatching := c.watchContext(ctx)
	defer stopWatching()

	var buf [1]byte
	_, err := c.conn.Read(buf[:])
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case err == nil:
		err = errors.New("unsolicited response from the daemon")
	}
	return c.wrapIOError(context.Background(), "connection", err)
}

// watchContext interrupts pending I/O when ctx is done, until the returned function is called.
func (c *Client) watchContext(ctx context.Context) (stop func()) {
	interrupted := make(chan struct{})
	unregister := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		c.conn.SetDeadline(time.Unix(1, 0))
	})
	return func() {
		if !unregister() {
			// Wait for the callback so that it cannot interrupt the next request.
			<-interrupted
		}
	}
}

func (c *Client) wrapIOError(ctx context.Context, operation string, err error) error {
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		err = ctx.Err()
	case errors.Is(err, os.ErrDeadlineExceeded): // the socket can time out before ctx does
		err = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		err = fmt.Errorf("the daemon closed the connection: %w", err)
	}
	return fmt.Errorf("%s at %s: %w", operation, c.path, err)
}

// readFrame returns the next frame. The slice is valid until the next call.
func (c *Client) readFrame() ([]byte, error) {
	c.readBuf = c.readBuf[:0]
	for {
		frame, _, err := wire.NextFrame(c.readBuf, c.maxFrame+responseOverhead)
		if !errors.Is(err, wire.ErrIncomplete) {
			return frame, err
		}
		filled := len(c.readBuf)
		if filled == cap(c.readBuf) {
			c.readBuf = slices.Grow(c.readBuf, max(minReadBuffer, filled))
		}
		n, err := c.conn.Read(c.readBuf[filled:cap(c.readBuf)])
		c.readBuf = c.readBuf[:filled+n]
		if n == 0 && err != nil {
			return nil, err
		}
	}
}
