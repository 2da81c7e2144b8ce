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

// FastCGI record types.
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
	// maxRecord is the largest record payload that php-fpm accepts. It is a multiple of eight, so a
	// full record needs no padding.
	maxRecord = 0xfff8
	// maxResponseHeader limits the total size of the response headers.
	maxResponseHeader = 64 << 10
	dialTimeout       = 2 * time.Second
)

// appendRecord appends a record for request ID 1, the only request on each connection.
func appendRecord(b []byte, kind byte, content []byte) []byte {
	b = append(b, 1, kind, 0, 1, byte(len(content)>>8), byte(len(content)), 0, 0)
	return append(b, content...)
}

// params is an encoded list of FastCGI name-value pairs.
type params []byte

func (p *params) add(name, value string) {
	for _, n := range [...]int{len(name), len(value)} {
		if n < 1<<7 {
			*p = append(*p, byte(n))
		} else {
			*p = binary.BigEndian.AppendUint32(*p, uint32(n)|1<<31)
		}
	}
	*p = append(*p, name...)
	*p = append(*p, value...)
}

// encodeRequest returns the records that precede the request body. All parameters share one record
// because php-fpm cannot parse a pair that spans records.
func (h *Handler) encodeRequest(r *http.Request, route route, size int64, extra map[string]string) ([]byte, error) {
	var p params
	for name, value := range extra {
		p.add(name, value)
	}
	for _, v := range [...][2]string{
		{"SCRIPT_FILENAME", h.docroot.dir + "/" + route.script},
		{"SCRIPT_NAME", "/" + route.script},
		{"DOCUMENT_URI", "/" + route.script + route.pathInfo},
		{"DOCUMENT_ROOT", h.docroot.dir},
		{"REQUEST_METHOD", r.Method},
		{"REQUEST_URI", r.URL.RequestURI()},
		{"QUERY_STRING", r.URL.RawQuery},
		{"CONTENT_TYPE", r.Header.Get("Content-Type")},
		{"SERVER_PROTOCOL", r.Proto},
		{"GATEWAY_INTERFACE", "CGI/1.1"},
		{"SERVER_SOFTWARE", "coatcheck"},
		{"REDIRECT_STATUS", "200"}, // required by cgi.force_redirect
		{"REQUEST_SCHEME", "http"},
		{"HTTP_HOST", r.Host},
	} {
		p.add(v[0], v[1])
	}
	if route.pathInfo != "" {
		p.add("PATH_INFO", route.pathInfo)
		p.add("PATH_TRANSLATED", filepath.Join(h.docroot.dir, route.pathInfo))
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
		case name == "Content-Type", name == "Content-Length", name == "Proxy", strings.ContainsFunc(name, isUnsafeInHeaderName):
			// Proxy would set HTTP_PROXY (httpoxy), and X_User could spoof X-User.
			continue
		}
		p.add("HTTP_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")), strings.Join(values, separator))
	}
	if len(p) > maxRecord {
		return nil, errRequestHeaderTooLarge
	}
	const responder = 1
	b := appendRecord(nil, typeBegin, []byte{0, responder, 0, 0, 0, 0, 0, 0})
	b = appendRecord(b, typeParams, p)
	return appendRecord(b, typeParams, nil), nil
}

func isUnsafeInHeaderName(r rune) bool {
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
func (h *Handler) Ping(ctx context.Context) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/ping", nil)
	if err != nil {
		return err
	}
	request, err := h.encodeRequest(r, route{script: "ping"}, 0, nil)
	if err != nil {
		return err
	}
	resp, err := h.sendRequest(ctx, request, &body{}, io.Discard)
	if err != nil {
		return err
	}
	defer resp.close()
	status, err := resp.readHeader(http.Header{})
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("ping php-fpm: unexpected status %d", status)
	}
	return err
}

// fpmReader applies a timeout to each read from php-fpm. EOF is an error, because only an end
// record completes a response.
type fpmReader struct {
	net.Conn
	timeout time.Duration
}

func (c fpmReader) Read(p []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(c.timeout))
	n, err := c.Conn.Read(p)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errTimeout
	case err != nil:
		err = fmt.Errorf("%w: %v", errTruncated, err) //nolint:errorlint // must not match io.EOF
	}
	return n, err
}

// response demultiplexes a script's stdout and stderr from a stream of FastCGI records.
type response struct {
	conn      net.Conn
	stop      func() bool // stops watching the request context
	records   *bufio.Reader
	stderr    io.Writer
	remaining int   // unread payload bytes in the current record
	padding   int   // padding bytes after the payload
	err       error // sticky; io.EOF once the response is complete

	limiter io.LimitedReader // wraps Read to enforce maxResponseHeader
	stdout  *bufio.Reader    // wraps limiter
}

// sendRequest sends a request on a new connection. There is no pooling because an idle connection
// would occupy a php-fpm worker. The caller must close the response.
func (h *Handler) sendRequest(ctx context.Context, request []byte, b *body, stderr io.Writer) (*response, error) {
	conn, err := dial(ctx, h.cfg.FPMAddress)
	switch {
	case errors.Is(err, syscall.EAGAIN): // the listen backlog is full
		return nil, errBusy
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errUnavailable, err)
	}
	resp := newResponse(fpmReader{conn, h.cfg.Timeout}, stderr)
	resp.conn = conn
	resp.stop = context.AfterFunc(ctx, func() { conn.Close() })
	if b.size == 0 {
		request = appendRecord(request, typeStdin, nil)
	}
	_, _ = conn.Write(request) // a failure surfaces when the response is read
	if b.size > 0 {
		// Send concurrently: a script may respond without reading the request body.
		go func() {
			if _, err := io.CopyBuffer(stdinWriter{conn}, b, make([]byte, 32<<10)); err == nil {
				_, _ = conn.Write(appendRecord(nil, typeStdin, nil))
			}
		}()
	}
	return resp, nil
}

// stdinWriter sends each write as one stdin record. Writes must not exceed maxRecord.
type stdinWriter struct{ net.Conn }

func (s stdinWriter) Write(p []byte) (int, error) {
	_, err := s.Conn.Write(appendRecord(nil, typeStdin, p))
	return len(p), err
}

func newResponse(r io.Reader, stderr io.Writer) *response {
	resp := &response{records: bufio.NewReaderSize(r, 16<<10), stderr: stderr}
	resp.limiter = io.LimitedReader{R: resp, N: maxResponseHeader}
	resp.stdout = bufio.NewReader(&resp.limiter)
	return resp
}

func (resp *response) close() {
	resp.stop()
	resp.conn.Close()
}

// Read reads the script's stdout. It returns io.EOF after the end record.
func (resp *response) Read(p []byte) (n int, err error) {
	for resp.remaining == 0 && resp.err == nil {
		resp.err = resp.nextRecord()
	}
	if resp.err == nil {
		n, resp.err = resp.records.Read(p[:min(len(p), resp.remaining)])
		resp.remaining -= n
	}
	return n, resp.err
}

func (resp *response) nextRecord() error {
	resp.records.Discard(resp.padding) // Peek reports any error
	header, err := resp.records.Peek(headerLen)
	if err != nil {
		return err
	}
	version, kind, length := header[0], header[1], int(binary.BigEndian.Uint16(header[4:]))
	resp.padding = int(header[6])
	resp.records.Discard(headerLen)
	switch {
	case version == 1 && kind == typeStdout:
		resp.remaining = length
		return nil
	case version == 1 && kind == typeStderr:
		_, err := io.CopyN(resp.stderr, resp.records, int64(length))
		return err
	case version == 1 && kind == typeEnd && length == 8:
		end, err := resp.records.Peek(length)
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
	return fmt.Errorf("%w: unexpected record (type %d, %d bytes)", errMalformed, kind, length)
}

// readHeader copies the response headers into header and returns the HTTP status.
func (resp *response) readHeader(header http.Header) (int, error) {
	lines, err := textproto.NewReader(resp.stdout).ReadMIMEHeader()
	switch {
	case err == nil:
	case resp.limiter.N <= 0:
		return 0, errResponseHeaderTooLarge
	case resp.err != nil && resp.err != io.EOF: //nolint:errorlint // only an unwrapped io.EOF marks a complete response
		return 0, resp.err
	default:
		return 0, fmt.Errorf("%w: %w", errMalformed, err)
	}
	resp.limiter.N = math.MaxInt64
	status := http.StatusOK
	if lines.Get("Location") != "" {
		status = http.StatusFound
	}
	if value := lines.Get("Status"); value != "" {
		code, _, _ := strings.Cut(value, " ")
		if status, err = strconv.Atoi(code); err != nil || status < 200 || status > 599 {
			return 0, fmt.Errorf("%w: status %.20q", errMalformed, value)
		}
	}
	header["Content-Type"] = nil // disable content sniffing
	for name, values := range lines {
		switch name {
		case "Status", "Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
			// Drop the CGI status and hop-by-hop headers.
		default:
			header[name] = values
		}
	}
	return status, nil
}

// copyBody streams the response body. It flushes only when it would otherwise wait for PHP, so
// flush() takes effect immediately and a short response needs a single write.
func (resp *response) copyBody(w *timeoutWriter) error {
	for {
		if _, err := resp.stdout.Peek(1); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		chunk, _ := resp.stdout.Peek(resp.stdout.Buffered())
		_, err := w.Write(chunk)
		if errors.Is(err, http.ErrBodyNotAllowed) {
			err = nil
		}
		resp.stdout.Discard(len(chunk))
		if err == nil && resp.records.Buffered() <= resp.padding { // the next read waits for PHP
			err = w.controller.Flush()
		}
		if err != nil && !errors.Is(err, http.ErrNotSupported) {
			return fmt.Errorf("write response: %w", err)
		}
	}
}
