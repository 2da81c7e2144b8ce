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

// limit is how long a test waits for something that should happen at once.
const limit = 60 * time.Second

// listen returns a socket for a php-fpm of the test, and its address.
func listen(t *testing.T) (net.Listener, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fpm.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, "unix:" + path
}

// startPHP starts a php-fpm that answers with h.
func startPHP(t *testing.T, h http.HandlerFunc) string {
	l, address := listen(t)
	go fcgi.Serve(l, h)
	return address
}

// startRaw starts a php-fpm that reads the beginning of a request, answers, and closes the
// connection.
func startRaw(t *testing.T, answer func(net.Conn)) string {
	l, address := listen(t)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				c.Read(make([]byte, 64<<10))
				answer(c)
			}()
		}
	}()
	return address
}

func sends(raw string) func(net.Conn) { return func(c net.Conn) { io.WriteString(c, raw) } }

// rec is a record as php-fpm sends it.
func rec(kind byte, content string) string {
	b := appendRecord(nil, kind, []byte(content))
	b[6] = byte(-len(content) & 7)
	return string(b) + strings.Repeat("\x00", int(b[6]))
}

var endOK, endOverloaded = rec(typeEnd, "\x00\x00\x00\x00\x00\x00\x00\x00"), rec(typeEnd, "\x00\x00\x00\x00\x02\x00\x00\x00")

// fixture is a Handler behind an HTTP server.
type fixture struct {
	*httptest.Server
	t       *testing.T
	docroot string
	log     bytes.Buffer // read it after the end of the request
}

// serve serves a document root with an index.php.
func serve(t *testing.T, address string, change func(*Config)) *fixture {
	t.Helper()
	f := &fixture{t: t, docroot: t.TempDir()}
	f.file("index.php", "")
	cfg := Config{FPMAddress: address, Docroot: f.docroot, Logger: slog.New(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	if change != nil {
		change(&cfg)
	}
	front, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.Server = httptest.NewServer(front)
	t.Cleanup(func() {
		f.Server.Close()
		front.Close()
	})
	return f
}

func (f *fixture) file(name, content string) {
	f.t.Helper()
	path := filepath.Join(f.docroot, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
		f.t.Fatal(err)
	}
}

// raw sends a request as it is, and reads the answer.
func (f *fixture) raw(text string) (r *http.Response, body string, err error) {
	f.t.Helper()
	c, err := net.Dial("tcp", f.Listener.Addr().String())
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(limit))
	io.WriteString(c, text)
	if r, err = http.ReadResponse(bufio.NewReader(c), nil); err != nil {
		f.t.Fatalf("%.60q: %v", text, err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	return r, string(b), err
}

func (f *fixture) get(path string) (*http.Response, string, error) {
	f.t.Helper()
	return f.raw("GET " + path + " HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
}

// fails checks that a request was answered with a failure, which the log explains.
func (f *fixture) fails(why *failure, r *http.Response, body string, _ error) {
	f.t.Helper()
	f.Server.Close() // waits for the log
	if r.StatusCode != why.status || body != why.text+"\n" || !strings.Contains(f.log.String(), why.text) {
		f.t.Errorf("got %d %q, want %d %q; the log says %s", r.StatusCode, body, why.status, why.text, f.log.String())
	}
}

func TestHeadersCannotPoseAsOthers(t *testing.T) {
	got := make(chan string, 1)
	f := serve(t, startPHP(t, func(_ http.ResponseWriter, r *http.Request) { got <- fmt.Sprint(r.Header, fcgi.ProcessEnv(r), r.URL) }), nil)
	f.raw("GET /index.php/rest%20of?a=1 HTTP/1.1\r\nHost: h\r\nProxy: http://evil\r\nX_User: evil\r\nX-User: real\r\nContent_Length: 9\r\n" +
		"X-Twice: a\r\nX-Twice: b\r\nCookie: a=1\r\nCookie: b=2\r\nX.Dot: evil\r\nX-Long: " + strings.Repeat("v", 300) + "\r\nConnection: close\r\n\r\n")
	seen := <-got
	for _, want := range []string{
		"X-User:[real]", "X-Twice:[a, b]", "Cookie:[a=1; b=2]", "X-Long:[" + strings.Repeat("v", 300) + "]", "http://h/index.php/rest%20of?a=1",
		"SCRIPT_FILENAME:" + f.docroot + "/index.php", "DOCUMENT_URI:/index.php/rest of",
	} {
		if !strings.Contains(seen, want) {
			t.Errorf("PHP does not see %s: %s", want, seen)
		}
	}
	if strings.Contains(seen, "evil") {
		t.Errorf("PHP sees %s", seen)
	}
}

// newSite serves files of all kinds. A script answers with its name and what follows it.
func newSite(t *testing.T, fallback string) *fixture {
	f := serve(t, startPHP(t, func(w http.ResponseWriter, r *http.Request) {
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
		f.file(name, content)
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

func TestPathsLeadToWhatMayBeServed(t *testing.T) {
	f := newSite(t, "")
	for target, want := range map[string]string{
		"/": "ran /index.php ", "/app.php": "ran /app.php ", "//app.php": "ran /app.php ", "/app%2ephp": "ran /app.php ",
		"/app.php/": "ran /app.php /", "/app.php/a/b": "ran /app.php /a/b", "/app.php/x.jpg": "ran /app.php /x.jpg", "/app.php/x.php": "ran /app.php /x.php",
		"/dir.php/inner.php": "ran /dir.php/inner.php ", "/sub/": "ran /sub/index.php ", "/plain/": "plain index", "/photo.jpg": "jpeg",
		"/a%20b.txt": "blank", "/in.txt": "note", "/in.php": "ran /in.php ", "/.well-known/acme": "token", "/data.unknownext": "<script>",
	} {
		if r, body, _ := f.get(target); r.StatusCode != http.StatusOK || body != want {
			t.Errorf("%s: %d %q, want %q", target, r.StatusCode, body, want)
		} else if kind := r.Header.Get("Content-Type"); strings.Contains(target, "unknown") && kind != "application/octet-stream" {
			t.Errorf("%s: the type was guessed as %q", target, kind)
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
		t.Errorf("a directory without its slash: %d to %q", r.StatusCode, r.Header.Get("Location"))
	}
	f = newSite(t, "/index.php")
	for target, want := range map[string]string{
		"/missing": "ran /index.php ", "/a/b/c": "ran /index.php ", "/.env": "ran /index.php ", "/out.txt": "ran /index.php ", "/note.txt": "note", "/app.php": "ran /app.php ",
	} {
		if _, body, _ := f.get(target); body != want {
			t.Errorf("with a fallback, %s: %q, want %q", target, body, want)
		}
	}
}

func TestBodiesArriveWhole(t *testing.T) {
	f := serve(t, startPHP(t, func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.ContentLength, n, err)
	}), nil)
	for _, size := range []int{0, 1, memoryBody, memoryBody + 1, 5 << 20} {
		content := make([]byte, size)
		for what, body := range map[string]io.Reader{"plain": bytes.NewReader(content), "chunked": io.MultiReader(bytes.NewReader(content))} {
			r, err := http.Post(f.URL, "text/x", body)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(r.Body); string(got) != fmt.Sprint(size, size, nil) {
				t.Errorf("%s, %d bytes: %d %s", what, size, r.StatusCode, got)
			}
			r.Body.Close()
		}
	}
}

func TestBodiesThatAreRefused(t *testing.T) {
	var asked atomic.Int32
	php := startPHP(t, func(http.ResponseWriter, *http.Request) { asked.Add(1) })
	for head, why := range map[string]*failure{
		"Content-Length: 9223372036854775807\r\n\r\n":                                    errBodyTooLarge,
		"Transfer-Encoding: chunked\r\n\r\n2000001\r\n" + strings.Repeat("x", maxBody+1): errBodyTooLarge,
		"Content-Length: 5\r\n\r\nab":                                                    errBodyTimeout,
		"Transfer-Encoding: chunked\r\n\r\nnonsense\r\n":                                 errBodyBroken,
		"X: " + strings.Repeat("x", maxRecord) + "\r\nContent-Length: 1\r\n\r\nx":        errHeadTooLarge,
	} {
		f := serve(t, php, func(c *Config) {
			if why == errBodyTimeout {
				c.Timeout = 10 * time.Millisecond
			}
		})
		r, body, err := f.raw("POST / HTTP/1.1\r\nHost: h\r\n" + head)
		f.fails(why, r, body, err)
	}
	if asked.Load() > 0 {
		t.Error("php-fpm was asked without the whole body")
	}
}

// TestFailuresAreToldApart: also, a script runs once even if it fails.
func TestFailuresAreToldApart(t *testing.T) {
	for name, c := range map[string]struct {
		raw  string
		want *failure
	}{
		"long headers":           {rec(typeStdout, "X: "+strings.Repeat("y", 40_000)+"\r\n") + rec(typeStdout, "Y: "+strings.Repeat("y", 40_000)+"\r\n\r\n") + endOK, errHeadTooLong},
		"no FastCGI":             {"HTTP/1.1 200 OK\r\n\r\n", errMalformed},
		"no header line":         {rec(typeStdout, "hello\r\n\r\n") + endOK, errMalformed},
		"no end of the headers":  {rec(typeStdout, "X: y\r\n") + endOK, errMalformed},
		"a status that is none":  {rec(typeStdout, "Status: 103 Early Hints\r\n\r\n") + endOK, errMalformed},
		"an empty answer":        {endOK, errMalformed},
		"closed at once":         {"", errBrokenOff},
		"closed in the headers":  {rec(typeStdout, "X: y\r\n"), errBrokenOff},
		"closed within a record": {rec(typeStdout, "X: y\r\n\r\n")[:9], errBrokenOff},
		"overloaded":             {endOverloaded, errBusy},
		"silent":                 {"", errTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			var asked atomic.Int32
			f := serve(t, startRaw(t, func(nc net.Conn) {
				asked.Add(1)
				if sends(c.raw)(nc); name == "silent" {
					io.Copy(io.Discard, nc) // until the front closes
				}
			}), func(cfg *Config) {
				if name == "silent" {
					cfg.Timeout = 30 * time.Millisecond
				}
			})
			r, body, err := f.get("/")
			if f.fails(c.want, r, body, err); asked.Load() != 1 {
				t.Errorf("php-fpm was asked %d times", asked.Load())
			}
		})
	}
	f := serve(t, "unix:/no/such.sock", nil)
	r, body, err := f.get("/")
	f.fails(errUnavailable, r, body, err)
}

func TestBrokenAnswerIsNeverPassedOnAsWhole(t *testing.T) {
	for name, raw := range map[string]string{
		"worker killed":               rec(typeStdout, "X: y\r\n\r\n"+strings.Repeat("b", 10_000)),
		"longer than its length":      rec(typeStdout, "Content-Length: 3\r\n\r\n"+strings.Repeat("b", 10_000)) + endOK,
		"shorter than its own length": rec(typeStdout, "Content-Length: 9\r\n\r\nshort") + endOK,
		"nonsense after the head":     rec(typeStdout, "X: y\r\n\r\nbody") + "nonsense",
	} {
		r, err := http.Get(serve(t, startRaw(t, sends(raw)), nil).URL)
		if err == nil {
			_, err = io.ReadAll(r.Body)
			r.Body.Close()
		}
		if err == nil {
			t.Errorf("%s: the visitor took it for whole", name)
		}
	}
}

func TestStatusesAndHeadersPass(t *testing.T) {
	for _, c := range []struct {
		head, body string
		status     int
		want       string // part of the headers
	}{
		{"Status: 404 Not Found\r\n", "none", 404, ""},
		{"Status: 304 Not Modified\r\nETag: x\r\n", "", 304, "Etag:[x]"},
		{"Location: /there\r\n", "", 302, "Location:[/there]"},
		{"Status: 307 T\r\nLocation: //host/x\r\n", "", 307, "Location:[//host/x]"},
		{"Set-Cookie: a=1\r\nSet-Cookie: b=2\r\nUpgrade: h2c\r\n", "x", 200, "Set-Cookie:[a=1 b=2]]"},
		{"X: " + strings.Repeat("v", 30_000) + "\n", "<html>", 200, "X:[vvv"},
	} {
		f := serve(t, startRaw(t, sends(rec(typeStdout, c.head+"\r\n"+c.body)+endOK)), nil)
		r, body, err := f.get("/")
		if r.StatusCode != c.status || body != c.body || err != nil || !strings.Contains(fmt.Sprint(r.Header), c.want) || r.Header.Get("Content-Type") != "" {
			t.Errorf("%.30q: got %d %.100q %q %v", c.head, r.StatusCode, r.Header, body, err)
		}
	}
}

func TestOutputIsPassedOnAsItComes(t *testing.T) {
	next := make(chan struct{})
	f := serve(t, startRaw(t, func(c net.Conn) {
		io.WriteString(c, rec(typeStdout, "X: y\r\n\r\nfirst"))
		<-next
		io.WriteString(c, rec(typeStdout, "second")+endOK)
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

// TestAVisitorWhoDoesNotReadFreesTheWorker, as does one who leaves.
func TestAVisitorWhoDoesNotReadFreesTheWorker(t *testing.T) {
	for _, leaves := range []bool{true, false} {
		began, ended := make(chan struct{}), make(chan struct{})
		f := serve(t, startRaw(t, func(c net.Conn) {
			defer close(ended)
			close(began)
			_, err := io.WriteString(c, rec(typeStdout, "X: y\r\n\r\n"))
			for !leaves && err == nil {
				_, err = io.WriteString(c, rec(typeStdout, strings.Repeat("b", 60_000)))
			}
			io.Copy(io.Discard, c)
		}), func(c *Config) {
			if !leaves {
				c.Timeout = 50 * time.Millisecond
			}
		})
		c, err := net.Dial("tcp", f.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		if <-began; leaves {
			c.Close()
		}
		select {
		case <-ended:
		case <-time.After(limit):
			t.Fatalf("leaves: %t: php-fpm still answers", leaves)
		}
	}
}

func TestScriptThatIgnoresALargeBodyStillAnswers(t *testing.T) {
	f := serve(t, startRaw(t, sends(rec(typeStdout, "X: y\r\n\r\n"+strings.Repeat("b", 30_000))+endOK)), nil)
	r, err := http.Post(f.URL, "", bytes.NewReader(make([]byte, 5<<20)))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if b, err := io.ReadAll(r.Body); len(b) != 30_000 || err != nil {
		t.Errorf("got %d, %d bytes, %v", r.StatusCode, len(b), err)
	}
}

func TestErrorStreamIsLoggedWithoutCookies(t *testing.T) {
	const id = "0123456789abcdef0123456789"
	f := serve(t, startRaw(t, sends(rec(typeStderr, "PHP message: bad session ")+rec(typeStderr, id+"\n"+strings.Repeat("y", 9000)+"the end")+
		rec(typeStdout, "X: y\r\n\r\nok")+endOK)), nil)
	_, body, _ := f.raw("GET /?secret=query HTTP/1.1\r\nHost: h\r\nCookie: PHPSESSID=" + id + "\r\nConnection: close\r\n\r\n")
	f.Server.Close()
	log := f.log.String()
	if body != "ok" || !strings.Contains(log, "bad session [cookie]") || strings.Contains(log, id) || strings.Contains(log, "secret=query") || strings.Contains(log, "the end") {
		t.Errorf("%q, and the log says %s", body, log)
	}
}

// decode reads a whole answer as the front does.
func decode(r io.Reader) (status int, body string, err error) {
	a, h := newAnswer(r, io.Discard), make(http.Header)
	if status, err = a.readHead(h); err == nil {
		w := httptest.NewRecorder()
		err = a.copyTo(&visitor{w, http.NewResponseController(w), time.Second})
		body = w.Body.String()
	}
	return status, body, err
}

// FuzzAnswer feeds any bytes to the decoder. It must come to an end, must say the same however the
// bytes are cut into reads, and may call an answer whole only if its last record says so.
func FuzzAnswer(f *testing.F) {
	f.Add([]byte(rec(typeStderr, "warning\n") + rec(typeStdout, "Status: 302\r\nLocation: /x\r\n\r\n") + rec(typeStdout, "hello") + rec(typeStdout, "") + endOK))
	f.Add([]byte(rec(typeStdout, "X: y\r\n\r\n") + endOverloaded))
	f.Add([]byte("\x01\x06\x00\x01\xff\xff\xff\x00short"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		// As a connection does, the reader ends with an error that is not io.EOF.
		broken := func(r io.Reader) io.Reader { return io.MultiReader(r, iotest.ErrReader(errBrokenOff)) }
		status, body, err := decode(broken(bytes.NewReader(raw)))
		status2, body2, err2 := decode(broken(iotest.OneByteReader(bytes.NewReader(raw))))
		if status != status2 || body != body2 || (err == nil) != (err2 == nil) || len(body) > len(raw) {
			t.Fatalf("whole: %d %q %v; byte by byte: %d %q %v", status, body, err, status2, body2, err2)
		}
		if err == nil && (status < 200 || status > 599 || !bytes.Contains(raw, []byte{typeEnd, 0, 1, 0, 8})) {
			t.Fatalf("status %d: called whole", status)
		}
		if why := (*failure)(nil); err != nil && !errors.As(err, &why) {
			t.Fatalf("an error that is no failure: %v", err)
		}
	})
}

func TestFailureLog_OmitsURL(t *testing.T) {
	f := serve(t, startRaw(t, sends(endOK)), nil)
	f.raw("GET /index.php/reset/SECRET?key=SECRET HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	f.Server.Close()
	if log := f.log.String(); !strings.Contains(log, "script=index.php") || strings.Contains(log, "SECRET") {
		t.Errorf("log: %s", log)
	}
}
