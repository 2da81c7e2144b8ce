// Package demoserver serves PHP scripts and static files through php-fpm. The demo and the tests
// use it in place of a real web server; it is not intended for production.
//
// Guarantees:
//
//   - Only regular files under the document root whose name ends in ".php" are executed.
//     /app.php/rest runs app.php with PATH_INFO "/rest"; /photo.jpg/x.php runs nothing.
//   - Hidden files and PHP sources are never served, and symlinks cannot escape the document root.
//   - Request bodies are buffered, so a slow upload occupies no worker. Requests are not retried.
//   - A truncated response never looks complete. A php-fpm failure results in an error status or,
//     once the headers have been sent, in an aborted connection.
//   - Error responses reveal no paths or addresses. Logs omit URLs, bodies and session cookies.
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
	"strings"
	"time"
)

// Config configures a [Handler]. Addresses have the form "unix:/path" or "host:port".
type Config struct {
	// FPMAddress is the address of the php-fpm pool. Required.
	FPMAddress string
	// Docroot is the directory to serve. php-fpm must see it at the same path. Required.
	Docroot string
	// Fallback is an optional front controller, such as "/index.php", for paths that match no file.
	Fallback string
	// Timeout bounds each read from php-fpm and each write to the client. Reading the request body
	// may take five times as long. The default is one minute.
	Timeout time.Duration
	// Logger receives failed requests and PHP's stderr. The default is [slog.Default].
	Logger *slog.Logger
}

// Handler is an [http.Handler] that serves a document root through php-fpm.
type Handler struct {
	cfg     Config
	docroot *docroot
}

// Open returns a Handler, which the caller must close. It does not connect to php-fpm.
func Open(cfg Config) (*Handler, error) {
	if cfg.Docroot == "" || cfg.FPMAddress == "" {
		return nil, errors.New("a document root and a php-fpm address are required")
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	root, err := openDocroot(cfg.Docroot, cfg.Fallback)
	if err != nil {
		return nil, fmt.Errorf("open document root: %w", err)
	}
	h := &Handler{cfg: cfg, docroot: root}
	return h, nil
}

// Close releases the document root.
func (h *Handler) Close() error {
	return h.docroot.root.Close()
}

// statusError is an HTTP status with a message that is safe to show to the client.
type statusError struct {
	status  int
	message string
}

func (e *statusError) Error() string { return e.message }

var (
	errUnavailable            = &statusError{http.StatusBadGateway, "cannot connect to php-fpm"}
	errBusy                   = &statusError{http.StatusServiceUnavailable, "php-fpm is overloaded"}
	errTimeout                = &statusError{http.StatusGatewayTimeout, "timed out waiting for php-fpm"}
	errResponseHeaderTooLarge = &statusError{http.StatusBadGateway, "response headers too large"}
	errTruncated              = &statusError{http.StatusBadGateway, "php-fpm closed the connection prematurely"}
	errMalformed              = &statusError{http.StatusBadGateway, "malformed response from php-fpm"}
	errBodyTooLarge           = &statusError{http.StatusRequestEntityTooLarge, "request body too large"}
	errBodyTimeout            = &statusError{http.StatusRequestTimeout, "timed out reading the request body"}
	errBodyUnreadable         = &statusError{http.StatusBadRequest, "cannot read the request body"}
	errRequestHeaderTooLarge  = &statusError{http.StatusRequestHeaderFieldsTooLarge, "request headers too large"}
	errNotFound               = &statusError{http.StatusNotFound, "not found"}
	errInternal               = &statusError{http.StatusInternalServerError, "internal server error"}
)

// ServeHTTP runs a script, serves a static file, or redirects to add a directory's trailing slash.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	out := &timeoutWriter{w, http.NewResponseController(w), h.cfg.Timeout}
	defer out.controller.SetWriteDeadline(time.Time{}) // the connection may be reused
	matched, err := h.docroot.resolve(r.URL.Path)
	switch {
	case err != nil:
	case matched.redirect != "":
		target := *r.URL
		target.Path, target.RawPath = matched.redirect, ""
		http.Redirect(w, r, target.RequestURI(), http.StatusPermanentRedirect)
	case matched.file != "":
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Content-Type", cmp.Or(mime.TypeByExtension(path.Ext(matched.file)), "application/octet-stream"))
		http.ServeFileFS(out, r, h.docroot.root.FS(), matched.file)
	default:
		err = h.serveScript(out, r, matched)
	}
	if err != nil {
		h.logFailure(r, matched.script, err)
		statusErr := toStatusError(err)
		w.Header().Set("Cache-Control", "no-store")
		http.Error(w, statusErr.message, statusErr.status)
	}
}

// toStatusError returns the error to send to the client.
func toStatusError(err error) *statusError {
	if statusErr, ok := errors.AsType[*statusError](err); ok {
		return statusErr
	}
	return errInternal
}

// logFailure omits the URL, which may contain secrets.
func (h *Handler) logFailure(r *http.Request, script string, err error) {
	statusErr := toStatusError(err)
	level := slog.LevelWarn
	if statusErr.status < http.StatusInternalServerError || r.Context().Err() != nil {
		level = slog.LevelDebug // caused by the client
	}
	h.cfg.Logger.Log(r.Context(), level, "request failed", "method", r.Method, "script", script,
		"remote", r.RemoteAddr, "status", statusErr.status, "error", err)
}

// timeoutWriter applies a timeout to each write, so that a stalled client cannot pin a worker.
type timeoutWriter struct {
	http.ResponseWriter
	controller *http.ResponseController
	timeout    time.Duration
}

func (w *timeoutWriter) Write(p []byte) (int, error) {
	w.controller.SetWriteDeadline(time.Now().Add(w.timeout))
	return w.ResponseWriter.Write(p)
}

// serveScript runs a script. It returns an error only if nothing has been written yet. On a later
// failure it aborts the connection, which is the only way to signal a truncated response.
func (h *Handler) serveScript(w *timeoutWriter, r *http.Request, matched route) error {
	b, err := h.readBody(w, r)
	if err != nil {
		return err
	}
	defer b.file.Close() // safe on a nil file
	var extra map[string]string
	request, err := h.encodeRequest(r, matched, b.size, extra)
	if err != nil {
		return err
	}
	var stderr prefixBuffer
	defer func() {
		if len(stderr) > 0 {
			h.cfg.Logger.Warn("PHP wrote to stderr", "script", matched.script, "text", redactCookies(string(stderr), r))
		}
	}()
	resp, err := h.sendRequest(r.Context(), request, b, &stderr)
	if err != nil {
		return err
	}
	defer resp.close()
	status, err := resp.readHeader(w.Header())
	if err != nil {
		return err
	}
	w.WriteHeader(status)
	if err := resp.copyBody(w); err != nil {
		h.logFailure(r, matched.script, err)
		panic(http.ErrAbortHandler)
	}
	return nil
}

const (
	maxBody         = 32 << 20
	maxBodyInMemory = 256 << 10 // the remainder spills to a temporary file
)

// body is a fully buffered request body.
type body struct {
	io.Reader
	size int64
	file *os.File // unlinked spill file, or nil
}

func (h *Handler) readBody(w *timeoutWriter, r *http.Request) (*body, error) {
	if r.ContentLength == 0 {
		return &body{Reader: http.NoBody}, nil
	}
	if r.ContentLength > maxBody {
		return nil, errBodyTooLarge
	}
	w.controller.SetReadDeadline(time.Now().Add(5 * h.cfg.Timeout))
	in := http.MaxBytesReader(w.ResponseWriter, r.Body, maxBody)
	var memory bytes.Buffer
	b := &body{Reader: &memory}
	var err error
	b.size, err = io.CopyN(&memory, in, maxBodyInMemory)
	if err == nil {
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
		// net/http keeps reading in the background to detect a disconnect.
		w.controller.SetReadDeadline(time.Time{})
		return b, nil
	case errors.As(err, &tooLarge):
		err = errBodyTooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errBodyTimeout
	default:
		err = fmt.Errorf("%w: %w", errBodyUnreadable, err)
	}
	b.file.Close()
	return nil, err
}

// prefixBuffer retains the first 8 KiB written to it and discards the rest.
type prefixBuffer []byte

func (b *prefixBuffer) Write(p []byte) (int, error) {
	const maxSize = 8 << 10
	*b = append(*b, p[:min(len(p), maxSize-len(*b))]...)
	return len(p), nil
}

// redactCookies removes the request's cookie values from message, because session IDs are
// credentials.
func redactCookies(message string, r *http.Request) string {
	const minSecretLength = 7 // shorter values, such as "en", would match ordinary words
	for _, c := range r.Cookies() {
		if len(c.Value) >= minSecretLength {
			message = strings.ReplaceAll(message, c.Value, "[cookie]")
		}
	}
	return message
}
