package apps

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// workerPool serves a site with long-running processes, like Octane or RoadRunner. It uses the
// oldest idle worker, so requests that do not overlap all share one process.
type workerPool struct {
	site *site
	dir  string

	mu      sync.Mutex
	workers []*worker
}

// worker is a process that runs the application's worker.php.
type worker struct {
	*harness.Process
	conn    net.Conn
	decoder *json.Decoder
	busy    bool
}

// The messages of shared/WorkerConnection.php.
type (
	workerRequest struct {
		Method, URL, Body string
		Header            http.Header
		Cookies           map[string]string
	}
	workerResponse struct {
		Status  int
		Cookies []string
		Body    string
	}
)

func newWorkerPool(s *site) *workerPool {
	p := &workerPool{site: s, dir: harness.NewDir(s.t)}
	s.t.Cleanup(func() {
		for _, w := range p.workers {
			w.stop()
		}
		if s.t.Failed() && len(p.workers) > 0 {
			s.t.Logf("worker log tail:\n%s", p.workers[0].Tail())
		}
	})
	return p
}

// RoundTrip implements http.RoundTripper.
func (p *workerPool) RoundTrip(request *http.Request) (*http.Response, error) {
	w, err := p.acquireWorker()
	if err != nil {
		return nil, err
	}
	response, err := w.serve(request)

	p.mu.Lock()
	defer p.mu.Unlock()
	w.busy = false
	if err != nil {
		w.stop()
		p.workers = slices.DeleteFunc(p.workers, func(other *worker) bool { return other == w })
		return nil, fmt.Errorf("%w\n%s", err, w.Tail())
	}
	return response, nil
}

func (p *workerPool) pids(testing.TB) (pids []int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.workers {
		pids = append(pids, w.PID())
	}
	return pids
}

func (p *workerPool) acquireWorker() (*worker, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.workers {
		if !w.busy {
			w.busy = true
			return w, nil
		}
	}
	w, err := p.startWorker()
	if err != nil {
		return nil, fmt.Errorf("start a worker: %w", err)
	}
	w.busy = true
	p.workers = append(p.workers, w)
	return w, nil
}

func (p *workerPool) startWorker() (*worker, error) {
	socket := filepath.Join(p.dir, "worker.sock")
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return nil, err
	}
	defer listener.Close()

	var args []string
	for _, directive := range p.site.ini() {
		args = append(args, "-d", directive)
	}
	cmd := exec.Command("php", append(args, filepath.Join(p.site.app, "worker.php"))...)
	cmd.Env = append(p.site.environment(), "WORKER_SOCKET="+socket)
	if err := listener.SetDeadline(time.Now().Add(harness.Timeout)); err != nil {
		return nil, err
	}
	process, err := harness.Run(filepath.Join(p.dir, "worker.log"), cmd)
	if err != nil {
		return nil, err
	}
	conn, err := listener.Accept()
	if err != nil {
		process.Kill()
		return nil, fmt.Errorf("%w\n%s", err, process.Tail())
	}
	return &worker{Process: process, conn: conn, decoder: json.NewDecoder(conn)}, nil
}

func (w *worker) serve(request *http.Request) (*http.Response, error) {
	defer request.Body.Close()
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return nil, err
	}
	sent := workerRequest{
		Method: request.Method, URL: request.URL.String(), Body: string(body),
		Header: request.Header, Cookies: make(map[string]string),
	}
	for _, cookie := range request.Cookies() {
		sent.Cookies[cookie.Name] = cookie.Value
	}
	if err := w.conn.SetDeadline(time.Now().Add(harness.Timeout)); err != nil {
		return nil, err
	}
	if err := json.NewEncoder(w.conn).Encode(sent); err != nil {
		return nil, fmt.Errorf("send a request to the worker: %w", err)
	}
	var received workerResponse
	if err := w.decoder.Decode(&received); err != nil {
		return nil, fmt.Errorf("read the worker's response: %w", err)
	}
	return &http.Response{
		StatusCode: received.Status,
		Header:     http.Header{"Set-Cookie": received.Cookies},
		Body:       io.NopCloser(strings.NewReader(received.Body)),
	}, nil
}

func (w *worker) stop() {
	w.Kill()
	w.conn.Close()
}
