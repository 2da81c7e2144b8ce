package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// FastCGI is an [http.RoundTripper] that runs each request in php-fpm, on a new connection.
//
// It does not use gofast, which reports the response of a killed worker as complete and hangs on
// header lines of more than 1,024 bytes.
type FastCGI struct {
	Network  string // defaults to "unix"
	Socket   string
	Docroot  string
	Fallback string    // optional front controller for paths that match no script
	Stderr   io.Writer // receives PHP's error stream, if not nil
}

// FastCGI record types.
const (
	recordBegin  = 1
	recordEnd    = 3
	recordParams = 4
	recordStdin  = 5
	recordStdout = 6
	recordStderr = 7
)

// maxRecordBytes is the largest record content that php-fpm accepts.
const maxRecordBytes = 0xfff8

// RoundTrip implements [http.RoundTripper]. If the worker dies, either RoundTrip or reading the
// response body fails.
func (f *FastCGI) RoundTrip(r *http.Request) (*http.Response, error) {
	request, err := f.encodeRequest(r)
	if err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(r.Context(), cmp.Or(f.Network, "unix"), f.Socket)
	if err != nil {
		return nil, err
	}
	stdout := &stdoutReader{
		conn:         conn,
		records:      bufio.NewReader(conn),
		stderr:       cmp.Or(f.Stderr, io.Discard),
		stopWatching: context.AfterFunc(r.Context(), func() { conn.Close() }),
	}
	// A script may respond without reading the body. A failed write surfaces in the response.
	go func() { _, _ = conn.Write(request) }()
	response, err := readCGIResponse(stdout)
	if err != nil {
		return nil, errors.Join(err, stdout.Close())
	}
	response.Request = r
	return response, nil
}

func (f *FastCGI) encodeRequest(r *http.Request) ([]byte, error) {
	var body []byte
	if r.Body != nil {
		defer r.Body.Close()
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	// php-fpm cannot parse a parameter that spans records, so they all share one.
	var params []byte
	for name, value := range f.buildParams(r, len(body)) {
		const longForm = 1 << 31
		params = binary.BigEndian.AppendUint32(params, uint32(len(name))|longForm)
		params = binary.BigEndian.AppendUint32(params, uint32(len(value))|longForm)
		params = append(params, name+value...)
	}
	if len(params) > maxRecordBytes {
		return nil, errors.New("the request headers exceed a FastCGI record")
	}
	const responderRole = 1
	request := appendRecord(nil, recordBegin, []byte{0, responderRole, 0, 0, 0, 0, 0, 0})
	request = appendRecord(request, recordParams, params)
	request = appendRecord(request, recordParams, nil)
	for chunk := range slices.Chunk(body, maxRecordBytes) {
		request = appendRecord(request, recordStdin, chunk)
	}
	return appendRecord(request, recordStdin, nil), nil
}

func appendRecord(b []byte, kind byte, content []byte) []byte {
	const version, requestID = 1, 1
	b = append(b, version, kind)
	b = binary.BigEndian.AppendUint16(b, requestID)
	b = binary.BigEndian.AppendUint16(b, uint16(len(content)))
	b = append(b, 0, 0) // no padding
	return append(b, content...)
}

func (f *FastCGI) buildParams(r *http.Request, bodyBytes int) map[string]string {
	script := f.resolveScript(r.URL.Path)
	serverName, serverPort, _ := strings.Cut(r.Host, ":")
	remoteHost, _, _ := strings.Cut(r.RemoteAddr, ":")
	params := map[string]string{
		"CONTENT_LENGTH":  strconv.Itoa(bodyBytes),
		"CONTENT_TYPE":    r.Header.Get("Content-Type"),
		"DOCUMENT_ROOT":   f.Docroot,
		"HTTP_HOST":       r.Host,
		"QUERY_STRING":    r.URL.RawQuery,
		"REMOTE_ADDR":     remoteHost,
		"REQUEST_METHOD":  r.Method,
		"REQUEST_URI":     r.URL.RequestURI(),
		"SCRIPT_FILENAME": f.Docroot + script,
		"SCRIPT_NAME":     script,
		"SERVER_NAME":     serverName,
		"SERVER_PORT":     cmp.Or(serverPort, "80"),
		"SERVER_PROTOCOL": r.Proto,
	}
	for name, values := range r.Header {
		separator := ", "
		if name == "Cookie" {
			separator = "; "
		}
		params["HTTP_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))] = strings.Join(values, separator)
	}
	return params
}

// resolveScript returns the script for a URL path, relative to the document root.
func (f *FastCGI) resolveScript(urlPath string) string {
	script := path.Clean(urlPath)
	if strings.HasSuffix(urlPath, "/") {
		script = path.Join(script, "index.php")
	}
	if f.Fallback == "" {
		return script
	}
	if _, err := os.Stat(f.Docroot + script); err != nil || path.Ext(script) != ".php" {
		return f.Fallback
	}
	return script
}

func readCGIResponse(stdout io.ReadCloser) (*http.Response, error) {
	body := bufio.NewReader(stdout)
	header, err := textproto.NewReader(body).ReadMIMEHeader()
	if err != nil {
		return nil, fmt.Errorf("read the response headers: %w", err)
	}
	code, _, _ := strings.Cut(cmp.Or(header.Get("Status"), "200"), " ")
	status, err := strconv.Atoi(code)
	if err != nil {
		return nil, fmt.Errorf("parse the response status: %w", err)
	}
	header.Del("Status")
	return &http.Response{
		StatusCode:    status,
		Header:        http.Header(header),
		ContentLength: -1,
		Body: struct {
			io.Reader
			io.Closer
		}{body, stdout},
	}, nil
}

// errTruncated does not wrap io.EOF, because only an end record completes a response.
var errTruncated = errors.New("php-fpm closed the connection before the end of the response")

// stdoutReader extracts a script's output from a stream of records.
type stdoutReader struct {
	conn         net.Conn
	records      *bufio.Reader
	stderr       io.Writer
	stopWatching func() bool // the request's context
	unread       bytes.Buffer
	err          error // io.EOF after the end record
}

func (s *stdoutReader) Read(p []byte) (int, error) {
	for s.unread.Len() == 0 {
		if s.err != nil {
			return 0, s.err
		}
		s.err = s.readRecord()
	}
	return s.unread.Read(p)
}

func (s *stdoutReader) readRecord() error {
	var header [8]byte
	if _, err := io.ReadFull(s.records, header[:]); err != nil {
		return errTruncated
	}
	kind, length, padding := header[1], int(binary.BigEndian.Uint16(header[4:])), int(header[6])
	content := make([]byte, length+padding)
	if _, err := io.ReadFull(s.records, content); err != nil {
		return errTruncated
	}
	var err error
	switch kind {
	case recordStdout:
		_, err = s.unread.Write(content[:length])
	case recordStderr:
		_, err = fmt.Fprintf(s.stderr, "%s\n", content[:length])
	case recordEnd:
		err = io.EOF
	default:
		err = fmt.Errorf("unexpected FastCGI record type %d", kind)
	}
	return err
}

func (s *stdoutReader) Close() error {
	s.stopWatching()
	return s.conn.Close()
}
