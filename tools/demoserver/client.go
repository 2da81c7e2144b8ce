package demoserver

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The types of FastCGI records that a client needs.
const (
	typeBegin  = 1
	typeEnd    = 3
	typeParams = 4
	typeStdin  = 5
	typeStdout = 6
	typeStderr = 7
)

const (
	headerLen = 8
	// maxRecord is the most that php-fpm accepts in a record. It is a multiple of eight, so a full
	// record needs no padding.
	maxRecord = 0xfff8
	// maxHead is the most that all header lines of an answer may have together.
	maxHead = 64 << 10
	// dialTimeout is how long a connection to php-fpm may take.
	dialTimeout = 2 * time.Second
)

// appendRecord appends a record. Each connection has one request, whose id is 1.
func appendRecord(b []byte, kind byte, content []byte) []byte {
	b = append(b, 1, kind, 0, 1, byte(len(content)>>8), byte(len(content)), 0, 0)
	return append(b, content...)
}

// params are the variables of a request, as a record has them.
type params []byte

func (p *params) add(name, value string) {
	for _, n := range [...]int{len(name), len(value)} {
		if n < 1<<7 {
			*p = append(*p, byte(n))
		} else {
			*p = binary.BigEndian.AppendUint32(*p, uint32(n)|1<<31)
		}
	}
	*p = append(append(*p, name...), value...)
}

// request returns the records that open a request. php-fpm wants each variable whole within one
// record, so there is one record for all.
func (f *Handler) request(r *http.Request, page page, size int64, extra map[string]string) ([]byte, error) {
	var p params
	for name, value := range extra {
		p.add(name, value)
	}
	for _, v := range [...][2]string{
		{"SCRIPT_FILENAME", f.site.dir + "/" + page.script},
		{"SCRIPT_NAME", "/" + page.script},
		{"DOCUMENT_URI", "/" + page.script + page.pathInfo},
		{"DOCUMENT_ROOT", f.site.dir},
		{"REQUEST_METHOD", r.Method},
		{"REQUEST_URI", r.URL.RequestURI()},
		{"QUERY_STRING", r.URL.RawQuery},
		{"CONTENT_TYPE", r.Header.Get("Content-Type")},
		{"SERVER_PROTOCOL", r.Proto},
		{"GATEWAY_INTERFACE", "CGI/1.1"},
		{"SERVER_SOFTWARE", "coatcheck"},
		{"REDIRECT_STATUS", "200"}, // for a PHP built with force-cgi-redirect
		{"REQUEST_SCHEME", "http"},
		{"HTTP_HOST", r.Host},
	} {
		p.add(v[0], v[1])
	}
	if page.pathInfo != "" {
		p.add("PATH_INFO", page.pathInfo)
		p.add("PATH_TRANSLATED", filepath.Join(f.site.dir, page.pathInfo))
	}
	if size > 0 {
		p.add("CONTENT_LENGTH", strconv.FormatInt(size, 10))
	}
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		host, port, _ := net.SplitHostPort(local.String())
		p.add("SERVER_ADDR", host)
		p.add("SERVER_PORT", port)
	}
	name, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		name = r.Host
	}
	p.add("SERVER_NAME", name)
	host, port, _ := net.SplitHostPort(r.RemoteAddr)
	p.add("REMOTE_ADDR", host)
	p.add("REMOTE_PORT", port)
	for name, values := range r.Header {
		separator := ", "
		switch {
		case name == "Cookie":
			separator = "; "
		case name == "Content-Type", name == "Content-Length", name == "Proxy", strings.ContainsFunc(name, isOdd):
			// HTTP_PROXY is a variable that programs trust, and X_User would become that of X-User.
			continue
		}
		p.add("HTTP_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")), strings.Join(values, separator))
	}
	if len(p) > maxRecord {
		return nil, errHeadTooLarge
	}
	const responder = 1
	b := appendRecord(nil, typeBegin, []byte{0, responder, 0, 0, 0, 0, 0, 0})
	return appendRecord(appendRecord(b, typeParams, p), typeParams, nil), nil
}

func isOdd(r rune) bool {
	return r != '-' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
}

func dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		return dialer.DialContext(ctx, "unix", path)
	}
	return dialer.DialContext(ctx, "tcp", address)
}

// Ping checks that a php-fpm worker responds. The pool must set ping.path = /ping.
func (f *Handler) Ping(ctx context.Context) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/ping", nil)
	if err != nil {
		return err
	}
	request, err := f.request(r, page{script: "ping"}, 0, nil)
	if err != nil {
		return err
	}
	a, err := f.ask(ctx, request, &body{}, io.Discard)
	if err != nil {
		return err
	}
	defer a.close()
	_, err = a.readHead(http.Header{})
	return err
}

// conn is a connection to php-fpm, which may be silent for the time-out. An end of the connection
// is an error: only a record tells the end of an answer.
type conn struct {
	net.Conn
	timeout time.Duration
}

func (c conn) Read(p []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(c.timeout))
	n, err := c.Conn.Read(p)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errTimeout
	case err != nil:
		// Not %w: io.EOF would be the end of a whole answer.
		err = fmt.Errorf("%w: %v", errBrokenOff, err)
	}
	return n, err
}

// answer is what a script prints, taken out of the records of php-fpm.
type answer struct {
	conn    net.Conn
	stop    func() bool // ends the watch for a visitor who leaves
	records *bufio.Reader
	stderr  io.Writer
	left    int   // bytes of the current record
	padding int   // bytes after them
	ended   error // io.EOF: the answer is whole

	head io.LimitedReader // reads the answer
	out  *bufio.Reader    // reads head
}

// ask sends a request over a new connection. Connections are not kept, because a kept one occupies
// a worker (docs/decisions, 0002). The caller closes the answer.
func (f *Handler) ask(ctx context.Context, request []byte, b *body, stderr io.Writer) (*answer, error) {
	nc, err := dial(ctx, f.cfg.FPMAddress)
	switch {
	case errors.Is(err, syscall.EAGAIN): // the queue of a Unix socket is full
		return nil, errBusy
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errUnavailable, err)
	}
	a := newAnswer(conn{nc, f.cfg.Timeout}, stderr)
	a.conn, a.stop = nc, context.AfterFunc(ctx, func() { nc.Close() })
	if b.size == 0 {
		request = appendRecord(request, typeStdin, nil)
	}
	_, _ = nc.Write(request) // if it fails, so does the answer
	if b.size > 0 {
		// A script may answer before it reads its body, or not read it at all.
		go func() {
			if _, err := io.CopyBuffer(stdin{nc}, b, make([]byte, 32<<10)); err == nil {
				_, _ = nc.Write(appendRecord(nil, typeStdin, nil))
			}
		}()
	}
	return a, nil
}

// stdin sends the body of a request, in pieces that fit in a record.
type stdin struct{ net.Conn }

func (s stdin) Write(p []byte) (int, error) {
	_, err := s.Conn.Write(appendRecord(nil, typeStdin, p))
	return len(p), err
}

func newAnswer(from io.Reader, stderr io.Writer) *answer {
	a := &answer{records: bufio.NewReaderSize(from, 16<<10), stderr: stderr}
	a.head = io.LimitedReader{R: a, N: maxHead}
	a.out = bufio.NewReader(&a.head)
	return a
}

func (a *answer) close() {
	a.stop()
	a.conn.Close()
}

// Read returns io.EOF when php-fpm has said that the request has ended.
func (a *answer) Read(p []byte) (n int, err error) {
	for a.left == 0 && a.ended == nil {
		a.ended = a.nextRecord()
	}
	if a.ended == nil {
		n, a.ended = a.records.Read(p[:min(len(p), a.left)])
		a.left -= n
	}
	return n, a.ended
}

func (a *answer) nextRecord() error {
	a.records.Discard(a.padding) // an error comes again
	h, err := a.records.Peek(headerLen)
	if err != nil {
		return err
	}
	version, kind, length := h[0], h[1], int(binary.BigEndian.Uint16(h[4:]))
	a.padding = int(h[6])
	a.records.Discard(headerLen)
	switch {
	case version == 1 && kind == typeStdout:
		a.left = length
		return nil
	case version == 1 && kind == typeStderr:
		_, err := io.CopyN(a.stderr, a.records, int64(length))
		return err
	case version == 1 && kind == typeEnd && length == 8:
		end, err := a.records.Peek(length)
		const overloaded = 2
		switch {
		case err != nil:
			return err
		case end[4] == 0:
			return io.EOF
		case end[4] == overloaded:
			return errBusy
		}
	}
	return fmt.Errorf("%w: a record of type %d with %d bytes", errMalformed, kind, length)
}

// readHead reads the header lines into h and returns the status.
func (a *answer) readHead(h http.Header) (int, error) {
	lines, err := textproto.NewReader(a.out).ReadMIMEHeader()
	switch {
	case err == nil:
	case a.head.N <= 0:
		return 0, errHeadTooLong
	case a.ended != nil && a.ended != io.EOF: //nolint:errorlint // see conn.Read
		return 0, a.ended
	default:
		return 0, fmt.Errorf("%w: %w", errMalformed, err)
	}
	a.head.N = math.MaxInt64
	status := http.StatusOK
	if lines.Get("Location") != "" {
		status = http.StatusFound
	}
	if text := lines.Get("Status"); text != "" {
		code, _, _ := strings.Cut(text, " ")
		if status, err = strconv.Atoi(code); err != nil || status < 200 || status > 599 {
			return 0, fmt.Errorf("%w: status %.20q", errMalformed, text)
		}
	}
	h["Content-Type"] = nil // none unless the script sends one; never guessed
	for name, values := range lines {
		switch name {
		case "Status", "Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
			// The others are about the connection to the visitor, which is not the script's.
		default:
			h[name] = values
		}
	}
	return status, nil
}

// copyTo passes the rest on. What PHP flushes goes out at once, and a short page in one piece.
func (a *answer) copyTo(w *visitor) error {
	for {
		if _, err := a.out.Peek(1); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		piece, _ := a.out.Peek(a.out.Buffered())
		_, err := w.Write(piece)
		if errors.Is(err, http.ErrBodyNotAllowed) {
			err = nil
		}
		a.out.Discard(len(piece))
		if err == nil && a.records.Buffered() <= a.padding { // the next read waits for PHP
			err = w.control.Flush()
		}
		if err != nil && !errors.Is(err, http.ErrNotSupported) {
			return fmt.Errorf("send the answer: %w", err)
		}
	}
}
