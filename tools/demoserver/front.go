// Package demoserver serves PHP scripts and static files for the demo and the tests.
//
// Guarantees of the Handler:
//
//   - A script runs only if its own name ends in ".php" and it is a regular file below the document
//     root. /app.php/rest runs app.php with PATH_INFO "/rest"; /photo.jpg/x.php runs nothing.
//   - Hidden files, and files that look like source code, are not served. Symbolic links that lead
//     out of the document root are not followed.
//   - The whole body of a request arrives before php-fpm is asked, so a slow visitor occupies no
//     worker. A request is sent to php-fpm once, even if it fails.
//   - A visitor never takes a part of an answer for the whole. If php-fpm fails before its answer
//     begins, the visitor gets a status that says why. After that, the connection is closed.
//   - No error that a visitor sees has a path or an address of this host. Logs have no query, no
//     body and no whole cookie.
package demoserver

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// Config says which pool serves which document root.
type Config struct {
	FPMAddress string // of php-fpm: "unix:/path/to.sock" or "host:port"
	Docroot    string // php-fpm must see it under the same path
	Fallback   string // the script for paths that name no file, such as "/index.php"; empty: none

	// Timeout is how long php-fpm may be silent, and how long a visitor may take to accept one
	// piece of the answer. A request's body may take five times as long. Default: a minute.
	Timeout time.Duration

	GateAddress string

	// Logger gets failures, and what PHP writes to its error stream.
	Logger *slog.Logger
}

// Handler is an [http.Handler] that serves a document root through php-fpm.
type Handler struct {
	cfg  Config
	gate *gateClient
	site site
}

// Open opens the document root. It does not connect to php-fpm yet. The caller closes the Handler
// when the HTTP server has stopped.
func Open(cfg Config) (*Handler, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute)
	f := &Handler{cfg: cfg}
	f.cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	if cfg.GateAddress != "" {
		f.gate = newGateClient(cfg.GateAddress, cfg.Timeout)
	}
	dir, err := filepath.Abs(cfg.Docroot)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err == nil {
		f.site = site{dir: dir, fallback: strings.TrimPrefix(cfg.Fallback, "/")}
		f.site.root, err = os.OpenRoot(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("open the document root: %w", err)
	}
	return f, nil
}

// Close closes the document root.
func (f *Handler) Close() error { return f.site.root.Close() }

// failure is why a request fails: the status and the sentence for the visitor.
type failure struct {
	status int
	text   string
}

func (f *failure) Error() string { return f.text }

var (
	errUnavailable  = &failure{http.StatusBadGateway, "the PHP workers cannot be reached"}
	errBusy         = &failure{http.StatusServiceUnavailable, "all PHP workers are busy, and their queue is full"}
	errNotAdmitted  = &failure{http.StatusServiceUnavailable, "too many concurrent requests"}
	errTimeout      = &failure{http.StatusGatewayTimeout, "the PHP script did not answer in time"}
	errHeadTooLong  = &failure{http.StatusBadGateway, "the PHP script sent headers that are too long"}
	errBrokenOff    = &failure{http.StatusBadGateway, "the PHP worker ended before it answered"}
	errMalformed    = &failure{http.StatusBadGateway, "the PHP script's answer could not be understood"}
	errBodyTooLarge = &failure{http.StatusRequestEntityTooLarge, "the request body is larger than this server accepts"}
	errBodyTimeout  = &failure{http.StatusRequestTimeout, "the request body did not arrive in time"}
	errBodyBroken   = &failure{http.StatusBadRequest, "the request body could not be read to its end"}
	errHeadTooLarge = &failure{http.StatusRequestHeaderFieldsTooLarge, "the request headers are larger than this server accepts"}
	errNotFound     = &failure{http.StatusNotFound, "this page does not exist"}
	errOther        = &failure{http.StatusInternalServerError, "the server could not handle this request"}
)

// ServeHTTP answers with the output of a script, a static file, a redirect to the name of a
// directory with its slash, or a failure.
func (f *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	out := &visitor{w, http.NewResponseController(w), f.cfg.Timeout}
	defer out.control.SetWriteDeadline(time.Time{}) // for the next answer on the connection
	p, err := f.site.find(r.URL.Path)
	switch {
	case err != nil:
	case p.redirect != "":
		target := *r.URL
		target.Path, target.RawPath = p.redirect, ""
		http.Redirect(w, r, target.RequestURI(), http.StatusPermanentRedirect)
	case p.file != "":
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Content-Type", cmp.Or(mime.TypeByExtension(path.Ext(p.file)), "application/octet-stream"))
		http.ServeFileFS(out, r, f.site.root.FS(), p.file)
	default:
		err = f.serveScript(out, r, p)
	}
	if err != nil {
		why := f.logFailure(r, p.script, err)
		w.Header().Set("Cache-Control", "no-store")
		http.Error(w, why.text, why.status)
	}
}

// logFailure logs an error, and returns what the visitor is told. The URL is not logged, because it
// can contain secrets.
func (f *Handler) logFailure(r *http.Request, script string, err error) *failure {
	why, level := errOther, slog.LevelWarn
	errors.As(err, &why)
	if why.status < http.StatusInternalServerError || r.Context().Err() != nil {
		level = slog.LevelDebug // because of the visitor
	}
	f.cfg.Logger.Log(r.Context(), level, "request failed", "method", r.Method, "script", script,
		"remote", r.RemoteAddr, "status", why.status, "error", err)
	return why
}

// visitor writes an answer. The visitor must accept each piece within the time-out.
type visitor struct {
	http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
}

func (v *visitor) Write(p []byte) (int, error) {
	v.control.SetWriteDeadline(time.Now().Add(v.timeout))
	return v.ResponseWriter.Write(p)
}

// serveScript runs a script. An error means that nothing was sent to the visitor yet. After a later
// failure it closes the visitor's connection: nothing else shows that the answer is not whole.
func (f *Handler) serveScript(w *visitor, r *http.Request, p page) error {
	b, err := f.readBody(w, r)
	if err != nil {
		return err
	}
	defer b.file.Close() // without a file this does nothing
	var extra map[string]string
	if f.gate != nil {
		extra, err = f.gate.acquireTicket(r)
		if errors.Is(err, errNotAdmitted) {
			return err
		}
	}
	request, err := f.request(r, p, b.size, extra)
	if err != nil {
		return err
	}
	var stderr beginning
	defer func() {
		if len(stderr) > 0 {
			f.cfg.Logger.Warn("php wrote to its error stream", "script", p.script, "text", withoutCookies(string(stderr), r))
		}
	}()
	a, err := f.ask(r.Context(), request, b, &stderr)
	if err != nil {
		return err
	}
	defer a.close()
	status, err := a.readHead(w.Header())
	if err != nil {
		return err
	}
	w.WriteHeader(status)
	if err := a.copyTo(w); err != nil {
		f.logFailure(r, p.script, err)
		panic(http.ErrAbortHandler)
	}
	return nil
}

const (
	maxBody    = 32 << 20
	memoryBody = 256 << 10 // the rest of a larger body goes to a file
)

// body is the whole body of a request.
type body struct {
	io.Reader
	size int64
	file *os.File // has no name, so that it goes away with this process; nil: there is none
}

func (f *Handler) readBody(w *visitor, r *http.Request) (*body, error) {
	if r.ContentLength == 0 {
		return &body{Reader: http.NoBody}, nil
	}
	if r.ContentLength > maxBody {
		return nil, errBodyTooLarge
	}
	w.control.SetReadDeadline(time.Now().Add(5 * f.cfg.Timeout))
	in := http.MaxBytesReader(w.ResponseWriter, r.Body, maxBody)
	var memory bytes.Buffer
	b := &body{Reader: &memory}
	var err error
	if b.size, err = io.CopyN(&memory, in, memoryBody); err == nil {
		if b.file, err = os.CreateTemp("", "coatcheck-body-"); err != nil {
			return nil, fmt.Errorf("store the request body: %w", err)
		}
		os.Remove(b.file.Name())
		var rest int64
		rest, err = io.Copy(b.file, in)
		b.size += rest
		b.Reader = io.MultiReader(&memory, io.NewSectionReader(b.file, 0, rest))
	}
	var tooLarge *http.MaxBytesError
	switch {
	case err == nil, errors.Is(err, io.EOF):
		// The server reads on, to notice when the visitor leaves.
		w.control.SetReadDeadline(time.Time{})
		return b, nil
	case errors.As(err, &tooLarge):
		err = errBodyTooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errBodyTimeout
	default:
		err = fmt.Errorf("%w: %w", errBodyBroken, err)
	}
	b.file.Close()
	return nil, err
}

// beginning keeps the first bytes that are written to it.
type beginning []byte

func (b *beginning) Write(p []byte) (int, error) {
	const most = 8 << 10
	*b = append(*b, p[:min(len(p), most-len(*b))]...)
	return len(p), nil
}

// withoutCookies redacts the values of the request's cookies in text, because a session id is a
// credential.
func withoutCookies(text string, r *http.Request) string {
	const minSecretLength = 7 // shorter values, such as "en", would match ordinary words
	for _, c := range r.Cookies() {
		if len(c.Value) >= minSecretLength {
			text = strings.ReplaceAll(text, c.Value, "[cookie]")
		}
	}
	return text
}
