package demoserver

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/fcgi"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

// testTimeout bounds operations that should complete immediately.
const testTimeout = 60 * time.Second

func listenUnix(t *testing.T) (net.Listener, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fpm.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, "unix:" + path
}

// startFakeFPM starts a FastCGI server and returns its address.
func startFakeFPM(t *testing.T, h http.HandlerFunc) string {
	l, address := listenUnix(t)
	go fcgi.Serve(l, h)
	return address
}

// startRawFPM starts a server that reads once from each connection, calls respond and disconnects.
func startRawFPM(t *testing.T, respond func(net.Conn)) string {
	l, address := listenUnix(t)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				c.Read(make([]byte, 64<<10))
				respond(c)
			}()
		}
	}()
	return address
}

func respondWith(raw string) func(net.Conn) { return func(c net.Conn) { io.WriteString(c, raw) } }

// encodeRecord returns a record padded to eight bytes, as php-fpm sends it.
func encodeRecord(kind byte, content string) string {
	b := appendRecord(nil, kind, []byte(content))
	b[6] = byte(-len(content) & 7)
	return string(b) + strings.Repeat("\x00", int(b[6]))
}

var (
	endOK         = encodeRecord(typeEnd, "\x00\x00\x00\x00\x00\x00\x00\x00")
	endOverloaded = encodeRecord(typeEnd, "\x00\x00\x00\x00\x02\x00\x00\x00")
)

// fixture is a Handler behind an HTTP server.
type fixture struct {
	*httptest.Server
	t       *testing.T
	docroot string
	log     bytes.Buffer // safe to read once the server is closed
}

// startServer serves a new document root that contains an empty index.php.
func startServer(t *testing.T, address string, configure func(*Config)) *fixture {
	t.Helper()
	f := &fixture{t: t, docroot: t.TempDir()}
	f.writeFile("index.php", "")
	cfg := Config{FPMAddress: address, Docroot: f.docroot, Logger: slog.New(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	if configure != nil {
		configure(&cfg)
	}
	handler, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.Server = httptest.NewServer(handler)
	t.Cleanup(func() {
		f.Close()
		handler.Close()
	})
	return f
}

func (f *fixture) writeFile(name, content string) {
	f.t.Helper()
	path := filepath.Join(f.docroot, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
		f.t.Fatal(err)
	}
}

// responseHead is a response whose body has been read and closed.
type responseHead struct{ *http.Response }

// sendRaw sends a verbatim HTTP request and reads the response.
func (f *fixture) sendRaw(text string) (responseHead, string, error) {
	f.t.Helper()
	c, err := net.Dial("tcp", f.Listener.Addr().String())
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(testTimeout))
	io.WriteString(c, text)
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		f.t.Fatalf("%.60q: %v", text, err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	return responseHead{r}, string(b), err
}

func (f *fixture) get(path string) (responseHead, string, error) {
	f.t.Helper()
	return f.sendRaw("GET " + path + " HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
}

// assertFailure checks that both the response and the log report want.
func (f *fixture) assertFailure(want *statusError, r responseHead, body string, _ error) {
	f.t.Helper()
	f.Close() // waits for the handler to finish logging
	if r.StatusCode != want.status || body != want.message+"\n" || !strings.Contains(f.log.String(), want.message) {
		f.t.Errorf("got %d %q, want %d %q; log: %s", r.StatusCode, body, want.status, want.message, f.log.String())
	}
}

func TestRequestHeaders_CannotBeSpoofed(t *testing.T) {
	got := make(chan string, 1)
	f := startServer(t, startFakeFPM(t, func(_ http.ResponseWriter, r *http.Request) { got <- fmt.Sprint(r.Header, fcgi.ProcessEnv(r), r.URL) }), nil)
	f.sendRaw("GET /index.php/rest%20of?a=1 HTTP/1.1\r\nHost: h\r\nProxy: http://evil\r\nX_User: evil\r\nX-User: real\r\nContent_Length: 9\r\n" +
		"X-Twice: a\r\nX-Twice: b\r\nCookie: a=1\r\nCookie: b=2\r\nX.Dot: evil\r\nX-Long: " + strings.Repeat("v", 300) + "\r\nConnection: close\r\n\r\n")
	seen := <-got
	for _, want := range []string{
		"X-User:[real]", "X-Twice:[a, b]", "Cookie:[a=1; b=2]", "X-Long:[" + strings.Repeat("v", 300) + "]", "http://h/index.php/rest%20of?a=1",
		"SCRIPT_FILENAME:" + f.docroot + "/index.php", "DOCUMENT_URI:/index.php/rest of",
	} {
		if !strings.Contains(seen, want) {
			t.Errorf("FastCGI request lacks %s: %s", want, seen)
		}
	}
	if strings.Contains(seen, "evil") {
		t.Errorf("a spoofed header was forwarded: %s", seen)
	}
}

// startServerWithFiles serves a mix of public and protected files. Scripts respond with their name
// and PATH_INFO.
func startServerWithFiles(t *testing.T, fallback string) *fixture {
	f := startServer(t, startFakeFPM(t, func(w http.ResponseWriter, r *http.Request) {
		env := fcgi.ProcessEnv(r)
		name := strings.TrimPrefix(env["SCRIPT_FILENAME"], env["DOCUMENT_ROOT"])
		fmt.Fprint(w, "ran ", name, " ", strings.TrimPrefix(env["DOCUMENT_URI"], name))
	}), func(c *Config) { c.Fallback = fallback })
	outside := t.TempDir()
	for name, content := range map[string]string{
		"app.php": "", "sub/index.php": "", "plain/index.html": "plain index", "empty/x.txt": "", "photo.jpg": "jpeg",
		"dir.php/inner.php": "", ".env": "SECRET", ".git/config": "SECRET", ".hidden.php": "", "sub/.htaccess": "SECRET",
		".well-known/acme": "token", ".well-known/.git": "SECRET", "app.php.bak": "SECRET", "app.php~": "SECRET", "lib.inc": "SECRET",
		"APP.PHP": "SECRET", "note.txt": "note", "a b.txt": "blank", "data.unknownext": "<script>",
	} {
		f.writeFile(name, content)
	}
	err := errors.Join(os.WriteFile(filepath.Join(outside, "secret.txt"), []byte("SECRET"), 0o644), os.WriteFile(filepath.Join(outside, "secret.php"), nil, 0o644),
		syscall.Mkfifo(filepath.Join(f.docroot, "pipe.txt"), 0o644))
	for link, to := range map[string]string{"out.txt": outside + "/secret.txt", "out.php": outside + "/secret.php", "out": outside, "in.txt": "note.txt", "in.php": "app.php"} {
		err = errors.Join(err, os.Symlink(to, filepath.Join(f.docroot, link)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestRouting(t *testing.T) {
	f := startServerWithFiles(t, "")
	for target, want := range map[string]string{
		"/": "ran /index.php ", "/app.php": "ran /app.php ", "//app.php": "ran /app.php ", "/app%2ephp": "ran /app.php ",
		"/app.php/": "ran /app.php /", "/app.php/a/b": "ran /app.php /a/b", "/app.php/x.jpg": "ran /app.php /x.jpg", "/app.php/x.php": "ran /app.php /x.php",
		"/dir.php/inner.php": "ran /dir.php/inner.php ", "/sub/": "ran /sub/index.php ", "/plain/": "plain index", "/photo.jpg": "jpeg",
		"/a%20b.txt": "blank", "/in.txt": "note", "/in.php": "ran /in.php ", "/.well-known/acme": "token", "/data.unknownext": "<script>",
	} {
		if r, body, _ := f.get(target); r.StatusCode != http.StatusOK || body != want {
			t.Errorf("%s: %d %q, want %q", target, r.StatusCode, body, want)
		} else if kind := r.Header.Get("Content-Type"); strings.Contains(target, "unknown") && kind != "application/octet-stream" {
			t.Errorf("%s: content type was sniffed as %q", target, kind)
		}
	}
	for _, target := range []string{
		"/photo.jpg/x.php", "/photo.jpg/", "/photo.jpg%00.php", "/photo.jpg%2fx.php", "/missing.php", "/missing.php/app.php", "/missing", "/empty/",
		"/.env", "/%2eenv", "/.git/config", "/.well-known/.git", "/.hidden.php", "/sub/.htaccess", "/app.php/.well-known",
		"/app.php.bak", "/app.php~", "/lib.inc", "/APP.PHP", "/out.txt", "/out.php", "/out/secret.php", "/out/", "/pipe.txt", "/" + strings.Repeat("x", 5000),
		"/../app.php", "/sub/../app.php", "/sub/%2e%2e/app.php", "/./app.php", "/app.php/../x", "/..%5capp.php", "/app.php%00", "/app.php%0a", "*",
	} {
		if r, body, _ := f.get(target); r.StatusCode != http.StatusNotFound || strings.Contains(body, "SECRET") {
			t.Errorf("%s: %d %q, want 404", target, r.StatusCode, body)
		}
	}
	if r, _, _ := f.get("//sub?q=1"); r.StatusCode != http.StatusPermanentRedirect || r.Header.Get("Location") != "/sub/?q=1" {
		t.Errorf("got %d to %q, want a redirect that adds the trailing slash", r.StatusCode, r.Header.Get("Location"))
	}
	f = startServerWithFiles(t, "/index.php")
	for target, want := range map[string]string{
		"/missing": "ran /index.php ", "/a/b/c": "ran /index.php ", "/.env": "ran /index.php ", "/out.txt": "ran /index.php ", "/note.txt": "note", "/app.php": "ran /app.php ",
	} {
		if _, body, _ := f.get(target); body != want {
			t.Errorf("with a fallback, %s: %q, want %q", target, body, want)
		}
	}
}

func TestRequestBody_ForwardedCompletely(t *testing.T) {
	f := startServer(t, startFakeFPM(t, func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.ContentLength, n, err)
	}), nil)
	for _, size := range []int{0, 1, maxBodyInMemory, maxBodyInMemory + 1, 5 << 20} {
		content := make([]byte, size)
		for encoding, body := range map[string]io.Reader{"plain": bytes.NewReader(content), "chunked": io.MultiReader(bytes.NewReader(content))} {
			r, err := http.Post(f.URL, "text/x", body)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(r.Body); string(got) != fmt.Sprint(size, size, nil) {
				t.Errorf("%s, %d bytes: %d %s", encoding, size, r.StatusCode, got)
			}
			r.Body.Close()
		}
	}
}

func TestInvalidRequest_NeverReachesPHP(t *testing.T) {
	var requests atomic.Int32
	php := startFakeFPM(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	for head, want := range map[string]*statusError{
		"Content-Length: 9223372036854775807\r\n\r\n":                                    errBodyTooLarge,
		"Transfer-Encoding: chunked\r\n\r\n2000001\r\n" + strings.Repeat("x", maxBody+1): errBodyTooLarge,
		"Content-Length: 5\r\n\r\nab":                                                    errBodyTimeout,
		"Transfer-Encoding: chunked\r\n\r\nnonsense\r\n":                                 errBodyUnreadable,
		"X: " + strings.Repeat("x", maxRecord) + "\r\nContent-Length: 1\r\n\r\nx":        errRequestHeaderTooLarge,
	} {
		f := startServer(t, php, func(c *Config) {
			if want == errBodyTimeout {
				c.Timeout = 10 * time.Millisecond
			}
		})
		r, body, err := f.sendRaw("POST / HTTP/1.1\r\nHost: h\r\n" + head)
		f.assertFailure(want, r, body, err)
	}
	if requests.Load() > 0 {
		t.Error("an invalid request reached php-fpm")
	}
}

func TestUpstreamFailure_ReportedWithoutRetry(t *testing.T) {
	for name, c := range map[string]struct {
		raw  string
		want *statusError
	}{
		"long headers":           {encodeRecord(typeStdout, "X: "+strings.Repeat("y", 40_000)+"\r\n") + encodeRecord(typeStdout, "Y: "+strings.Repeat("y", 40_000)+"\r\n\r\n") + endOK, errResponseHeaderTooLarge},
		"not FastCGI":            {"HTTP/1.1 200 OK\r\n\r\n", errMalformed},
		"invalid header":         {encodeRecord(typeStdout, "hello\r\n\r\n") + endOK, errMalformed},
		"unterminated headers":   {encodeRecord(typeStdout, "X: y\r\n") + endOK, errMalformed},
		"informational status":   {encodeRecord(typeStdout, "Status: 103 Early Hints\r\n\r\n") + endOK, errMalformed},
		"empty response":         {endOK, errMalformed},
		"closed immediately":     {"", errTruncated},
		"closed in the headers":  {encodeRecord(typeStdout, "X: y\r\n"), errTruncated},
		"closed within a record": {encodeRecord(typeStdout, "X: y\r\n\r\n")[:9], errTruncated},
		"overloaded":             {endOverloaded, errBusy},
		"unresponsive":           {"", errTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int32
			f := startServer(t, startRawFPM(t, func(nc net.Conn) {
				requests.Add(1)
				io.WriteString(nc, c.raw)
				if name == "unresponsive" {
					io.Copy(io.Discard, nc) // block until the handler disconnects
				}
			}), func(cfg *Config) {
				if name == "unresponsive" {
					cfg.Timeout = 30 * time.Millisecond
				}
			})
			r, body, err := f.get("/")
			f.assertFailure(c.want, r, body, err)
			if requests.Load() != 1 {
				t.Errorf("php-fpm received %d requests, want 1", requests.Load())
			}
		})
	}
	f := startServer(t, "unix:/no/such.sock", nil)
	r, body, err := f.get("/")
	f.assertFailure(errUnavailable, r, body, err)
}

func TestTruncatedResponse_AbortsConnection(t *testing.T) {
	for name, raw := range map[string]string{
		"worker killed":               encodeRecord(typeStdout, "X: y\r\n\r\n"+strings.Repeat("b", 10_000)),
		"longer than Content-Length":  encodeRecord(typeStdout, "Content-Length: 3\r\n\r\n"+strings.Repeat("b", 10_000)) + endOK,
		"shorter than Content-Length": encodeRecord(typeStdout, "Content-Length: 9\r\n\r\nshort") + endOK,
		"garbage after the headers":   encodeRecord(typeStdout, "X: y\r\n\r\nbody") + "garbage",
	} {
		r, err := http.Get(startServer(t, startRawFPM(t, respondWith(raw)), nil).URL)
		if err == nil {
			_, err = io.ReadAll(r.Body)
			r.Body.Close()
		}
		if err == nil {
			t.Errorf("%s: response appeared complete, want a read error", name)
		}
	}
}

func TestResponse_ForwardsStatusAndHeaders(t *testing.T) {
	for _, c := range []struct {
		head, body string
		status     int
		want       string // substring of the formatted headers
	}{
		{"Status: 404 Not Found\r\n", "none", 404, ""},
		{"Status: 304 Not Modified\r\nETag: x\r\n", "", 304, "Etag:[x]"},
		{"Location: /there\r\n", "", 302, "Location:[/there]"},
		{"Status: 307 T\r\nLocation: //host/x\r\n", "", 307, "Location:[//host/x]"},
		{"Set-Cookie: a=1\r\nSet-Cookie: b=2\r\nUpgrade: h2c\r\n", "x", 200, "Set-Cookie:[a=1 b=2]]"},
		{"X: " + strings.Repeat("v", 30_000) + "\n", "<html>", 200, "X:[vvv"},
	} {
		f := startServer(t, startRawFPM(t, respondWith(encodeRecord(typeStdout, c.head+"\r\n"+c.body)+endOK)), nil)
		r, body, err := f.get("/")
		if r.StatusCode != c.status || body != c.body || err != nil || !strings.Contains(fmt.Sprint(r.Header), c.want) || r.Header.Get("Content-Type") != "" {
			t.Errorf("%.30q: got %d %.100q %q %v", c.head, r.StatusCode, r.Header, body, err)
		}
	}
}

func TestResponse_StreamsOutput(t *testing.T) {
	next := make(chan struct{})
	f := startServer(t, startRawFPM(t, func(c net.Conn) {
		io.WriteString(c, encodeRecord(typeStdout, "X: y\r\n\r\nfirst"))
		<-next
		io.WriteString(c, encodeRecord(typeStdout, "second")+endOK)
	}), nil)
	r, err := http.Get(f.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b := make([]byte, 5)
	_, err = io.ReadFull(r.Body, b)
	close(next)
	if rest, restErr := io.ReadAll(r.Body); err != nil || restErr != nil || string(b)+string(rest) != "firstsecond" {
		t.Errorf("got %q and %q, %v %v", b, rest, err, restErr)
	}
}

func TestStalledOrDisconnectedClient_FreesWorker(t *testing.T) {
	for _, disconnects := range []bool{true, false} {
		started, finished := make(chan struct{}), make(chan struct{})
		f := startServer(t, startRawFPM(t, func(c net.Conn) {
			defer close(finished)
			close(started)
			_, err := io.WriteString(c, encodeRecord(typeStdout, "X: y\r\n\r\n"))
			for !disconnects && err == nil {
				_, err = io.WriteString(c, encodeRecord(typeStdout, strings.Repeat("b", 60_000)))
			}
			io.Copy(io.Discard, c)
		}), func(c *Config) {
			if !disconnects {
				c.Timeout = 50 * time.Millisecond
			}
		})
		c, err := net.Dial("tcp", f.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		<-started
		if disconnects {
			c.Close()
		}
		select {
		case <-finished:
		case <-time.After(testTimeout):
			t.Fatalf("disconnects = %t: the php-fpm connection is still open", disconnects)
		}
	}
}

func TestRequestBody_MayBeLeftUnread(t *testing.T) {
	f := startServer(t, startRawFPM(t, respondWith(encodeRecord(typeStdout, "X: y\r\n\r\n"+strings.Repeat("b", 30_000))+endOK)), nil)
	r, err := http.Post(f.URL, "", bytes.NewReader(make([]byte, 5<<20)))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if b, err := io.ReadAll(r.Body); len(b) != 30_000 || err != nil {
		t.Errorf("got %d, %d bytes, %v", r.StatusCode, len(b), err)
	}
}

func TestStderrLog_RedactsCookies(t *testing.T) {
	const id = "0123456789abcdef0123456789"
	f := startServer(t, startRawFPM(t, respondWith(encodeRecord(typeStderr, "PHP message: bad session ")+encodeRecord(typeStderr, id+"\n"+strings.Repeat("y", 9000)+"the end")+
		encodeRecord(typeStdout, "X: y\r\n\r\nok")+endOK)), nil)
	_, body, _ := f.sendRaw("GET /?secret=query HTTP/1.1\r\nHost: h\r\nCookie: PHPSESSID=" + id + "\r\nConnection: close\r\n\r\n")
	f.Close()
	log := f.log.String()
	if body != "ok" || !strings.Contains(log, "bad session [cookie]") || strings.Contains(log, id) || strings.Contains(log, "secret=query") || strings.Contains(log, "the end") {
		t.Errorf("body = %q, log: %s", body, log)
	}
}

func decodeResponse(r io.Reader) (status int, body string, err error) {
	resp, h := newResponse(r, io.Discard), make(http.Header)
	if status, err = resp.readHeader(h); err == nil {
		w := httptest.NewRecorder()
		err = resp.copyBody(&timeoutWriter{w, http.NewResponseController(w), time.Second})
		body = w.Body.String()
	}
	return status, body, err
}

// FuzzResponse checks that decoding terminates, does not depend on read boundaries, and succeeds
// only if the input contains an end record.
func FuzzResponse(f *testing.F) {
	f.Add([]byte(encodeRecord(typeStderr, "warning\n") + encodeRecord(typeStdout, "Status: 302\r\nLocation: /x\r\n\r\n") + encodeRecord(typeStdout, "hello") + encodeRecord(typeStdout, "") + endOK))
	f.Add([]byte(encodeRecord(typeStdout, "X: y\r\n\r\n") + endOverloaded))
	f.Add([]byte("\x01\x06\x00\x01\xff\xff\xff\x00short"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		// Like fpmReader, report the end of the input as errTruncated.
		broken := func(r io.Reader) io.Reader { return io.MultiReader(r, iotest.ErrReader(errTruncated)) }
		status, body, err := decodeResponse(broken(bytes.NewReader(raw)))
		status2, body2, err2 := decodeResponse(broken(iotest.OneByteReader(bytes.NewReader(raw))))
		if status != status2 || body != body2 || (err == nil) != (err2 == nil) || len(body) > len(raw) {
			t.Fatalf("single read: %d %q %v; byte by byte: %d %q %v", status, body, err, status2, body2, err2)
		}
		if err == nil && (status < 200 || status > 599 || !bytes.Contains(raw, []byte{typeEnd, 0, 1, 0, 8})) {
			t.Fatalf("accepted an invalid response with status %d", status)
		}
		if _, ok := errors.AsType[*statusError](err); err != nil && !ok {
			t.Fatalf("error has no HTTP status: %v", err)
		}
	})
}

func TestFailureLog_OmitsURL(t *testing.T) {
	f := startServer(t, startRawFPM(t, respondWith(endOK)), nil)
	f.sendRaw("GET /index.php/reset/SECRET?key=SECRET HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	f.Close()
	if log := f.log.String(); !strings.Contains(log, "script=index.php") || strings.Contains(log, "SECRET") {
		t.Errorf("log: %s", log)
	}
}
