// Package e2e tests coatcheck's promises with the real parts: the daemon's binary, the extension in
// php-fpm's workers, and requests over FastCGI. Each behaviour has a PHP script in tests/php.
//
// It has only what needs php-fpm or the whole daemon. What PHP's functions, settings and warnings
// do is tested by phpext-shim/tests, which also use a real daemon. Their tests are the only proof,
// so don't delete one because of this package.
//
// No test sleeps. A request keeps its session until the test lets it go on, and the test waits for
// a condition, with a limit.
package e2e

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// check fails the test with this message if holds is false.
func check(t *testing.T, holds bool, format string, args ...any) {
	t.Helper()
	if !holds {
		t.Fatalf(format, args...)
	}
}

// plan says how a site differs from the default. In its lines, DIR stands for the site's directory.
type plan struct {
	workers int      // of php-fpm; 0: 4
	ini     []string // more lines of php.ini
	pool    []string // more lines of the pool's configuration
	daemon  string   // more lines of the daemon's settings
	env     []string // variables of the daemon
	passed  bool     // the daemon gets its socket from systemd, which keeps it open during restarts
}

// site is a daemon and a php-fpm that keeps its sessions there.
type site struct {
	*harness.Daemon
	t    *testing.T
	pool *harness.Pool
	held atomic.Int64 // number of requests that were held
}

// open starts a site. It stops when the test ends.
func open(t *testing.T, p plan) *site {
	t.Helper()
	harness.NeedPHP(t)
	h := &site{
		Daemon: harness.NewDaemon(t, "log_format = 'json'\n"+harness.ForWorkers()+p.daemon),
		t:      t,
	}
	h.Env = p.env
	harness.GiveToWorkers(t, h.Path("files"))
	if p.passed {
		h.Listen()
	}
	h.Start()
	ini := append(h.SessionIni(), "session.serialize_handler=php_serialize")
	h.pool = harness.StartPool(t, h.Dir, harness.PHP{
		Workers: p.workers, Ini: append(ini, p.ini...),
		Conf: p.pool,
	})
	return h
}

// await waits until a field of server.status has this value.
func (h *site) await(field string, value int64) {
	h.t.Helper()
	what := fmt.Sprint(field, " is ", value)
	harness.Eventually(h.t, harness.Patience, what, func() (bool, string) {
		status := h.Ask("server.status")
		return harness.Field(h.t, status, field) == value, fmt.Sprint(status, h.Page("/v1/locks"))
	})
}

// visitor is a client with a session cookie. Its methods may be called in parallel.
type visitor struct {
	h  *site
	id string
}

// visitor returns a new visitor that already has a session id, as after an earlier visit.
func (h *site) visitor() *visitor { return &visitor{h, rand.Text()} }

func (v *visitor) get(script string, query ...string) *harness.Page {
	return v.h.pool.Get(v.id, script, query...)
}

// begin sends a request and does not wait for its answer.
func (v *visitor) begin(script string, query ...string) <-chan *harness.Page {
	answer := make(chan *harness.Page, 1)
	go func() { answer <- v.get(script, query...) }()
	return answer
}

// together sends n requests, at most `abreast` at a time, and returns their answers.
func (v *visitor) together(n, abreast int, script string, query ...string) []*harness.Page {
	answers := make([]*harness.Page, n)
	slots := make(chan struct{}, abreast)
	var all sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		all.Go(func() {
			answers[i] = v.get(script, query...)
			<-slots
		})
	}
	all.Wait()
	return answers
}

// holder is a request that keeps its session until the test lets it go on.
type holder struct {
	h      *site
	pid    int // of its worker
	answer <-chan *harness.Page
	until  string // the file for which its script waits
}

// hold sends a request and waits until it has its session.
func (v *visitor) hold(script string, query ...string) *holder {
	t := v.h.t
	t.Helper()
	file := v.h.Path(fmt.Sprint("files/held-", v.h.held.Add(1)))
	r := &holder{h: v.h, until: file + ".until"}
	r.answer = v.begin(script, append(query, "sign="+file, "until="+r.until)...)
	harness.Eventually(t, harness.Patience, "the request has its session", func() (bool, string) {
		content, err := os.ReadFile(file)
		line, whole := strings.CutSuffix(string(content), "\n")
		if err == nil && whole {
			r.pid, err = strconv.Atoi(line)
		}
		return whole && err == nil, fmt.Sprint(line, err)
	})
	return r
}

// end lets the request go on, and returns its answer.
func (r *holder) end() *harness.Page {
	r.h.t.Helper()
	harness.Must(r.h.t, os.WriteFile(r.until, nil, 0o644))
	return <-r.answer
}

// kill sends a signal to the request's worker, which must end it.
func (r *holder) kill(s syscall.Signal) {
	r.h.t.Helper()
	if s == syscall.SIGSEGV {
		r.h.pool.Crashes.Add(1)
	}
	harness.Must(r.h.t, syscall.Kill(r.pid, s))
}

// stored returns the session's data as a later request reads it. That request leaves no lock.
func (v *visitor) stored(t *testing.T, query ...string) string {
	t.Helper()
	data, err := json.Marshal(v.get("read.php", query...).MustBeOK(t).Facts["data"])
	harness.Must(t, err)
	return string(data)
}
