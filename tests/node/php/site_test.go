// Package php tests coatcheck's guarantees end to end, with the daemon binary, the extension in
// php-fpm, and the scripts in tests/internal/scripts.
//
// It covers only behavior that requires php-fpm or the complete daemon. PHP functions, settings and
// warnings are covered by phpext-shim/tests and are not repeated here.
//
// Tests do not sleep. They pause a request while it holds its session, and poll for conditions.
package php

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

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// require fails the test immediately unless condition is true.
func require(t *testing.T, condition bool, format string, args ...any) {
	t.Helper()
	if !condition {
		t.Fatalf(format, args...)
	}
}

// siteConfig overrides the defaults of a site. DIR expands to the site's directory.
type siteConfig struct {
	workers         int              // php-fpm workers; defaults to 4
	ini             []string         // extra php.ini lines
	pool            []string         // extra pool configuration lines
	daemon          string           // extra daemon configuration
	env             []string         // extra daemon environment variables
	wrapper         []string         // command prefix of the daemon
	socketActivated bool             // the socket is inherited, as from systemd, and survives restarts
	cluster         *harness.Cluster // if not nil, the daemon is an agent of it
}

// site is a daemon and a php-fpm pool that stores its sessions in it.
type site struct {
	*harness.Daemon
	t    *testing.T
	pool *harness.Pool
	held atomic.Int64 // counts calls to hold, for unique file names
}

// startSite starts a site and stops it during test cleanup.
func startSite(t *testing.T, cfg siteConfig) *site {
	t.Helper()
	harness.RequirePHP(t)
	settings := "log_format = 'json'\n" + harness.SocketGroupSetting() + cfg.daemon
	s := &site{t: t}
	if cfg.cluster != nil {
		s.Daemon = cfg.cluster.NewAgent(settings)
	} else {
		s.Daemon = harness.NewDaemon(t, settings)
	}
	s.Env = append(s.Env, cfg.env...)
	s.Wrapper = cfg.wrapper
	if cfg.socketActivated {
		s.EnableSocketActivation()
	}
	s.Start()
	s.startPool(cfg)
	return s
}

func (s *site) startPool(cfg siteConfig) {
	s.t.Helper()
	harness.MkdirForWorkers(s.t, s.Path("files"))
	ini := append(s.SessionIni(), "session.serialize_handler=php_serialize")
	s.pool = harness.StartPool(s.t, s.Dir, harness.PoolConfig{
		Workers: cfg.workers, Ini: append(ini, cfg.ini...),
		Conf: cfg.pool,
	})
}

// awaitStatus waits until a field of server.status has the given value.
func (s *site) awaitStatus(field string, value int64) {
	s.t.Helper()
	what := fmt.Sprint(field, " is ", value)
	harness.Eventually(s.t, harness.Timeout, what, func() (bool, string) {
		status := s.MustCall("server.status")
		return harness.Field(s.t, status, field) == value, fmt.Sprint(status, s.MustCall("server.locks"))
	})
}

// visitor is a client with a session cookie. It is safe for concurrent use.
type visitor struct {
	s  *site
	id string
}

// visitor returns a visitor with a random session ID.
func (s *site) visitor() *visitor { return &visitor{s, rand.Text()} }

func (v *visitor) get(script string, query ...string) *harness.Response {
	return v.s.pool.Get(v.id, script, query...)
}

// getAsync sends a request in the background.
func (v *visitor) getAsync(script string, query ...string) <-chan *harness.Response {
	response := make(chan *harness.Response, 1)
	go func() { response <- v.get(script, query...) }()
	return response
}

// getConcurrently sends n requests with bounded concurrency and returns their responses.
func (v *visitor) getConcurrently(n, concurrency int, script string, query ...string) []*harness.Response {
	responses := make([]*harness.Response, n)
	slots := make(chan struct{}, concurrency)
	var wg sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		wg.Go(func() {
			responses[i] = v.get(script, query...)
			<-slots
		})
	}
	wg.Wait()
	return responses
}

// holder is a request that is paused with its session open.
type holder struct {
	s          *site
	pid        int // worker PID
	response   <-chan *harness.Response
	resumeFile string // the script resumes once this file exists
}

// hold sends a request and waits until it pauses with its session open.
func (v *visitor) hold(script string, query ...string) *holder {
	t := v.s.t
	t.Helper()
	file := v.s.Path(fmt.Sprint("files/held-", v.s.held.Add(1)))
	h := &holder{s: v.s, resumeFile: file + ".until"}
	h.response = v.getAsync(script, append(query, "pid_file="+file, "resume_file="+h.resumeFile)...)
	harness.Eventually(t, harness.Timeout, "the request holds its session", func() (bool, string) {
		content, err := os.ReadFile(file)
		line, complete := strings.CutSuffix(string(content), "\n")
		if err == nil && complete {
			h.pid, err = strconv.Atoi(line)
		}
		return complete && err == nil, fmt.Sprint(line, err)
	})
	return h
}

// finish resumes the request and returns its response.
func (h *holder) finish() *harness.Response {
	h.s.t.Helper()
	harness.Must(h.s.t, os.WriteFile(h.resumeFile, nil, 0o644))
	return <-h.response
}

// kill sends a fatal signal to the request's worker.
func (h *holder) kill(sig syscall.Signal) {
	h.s.t.Helper()
	if sig == syscall.SIGSEGV {
		h.s.pool.ExpectedCrashes.Add(1)
	}
	harness.Must(h.s.t, syscall.Kill(h.pid, sig))
}

// readSession returns the stored session as JSON, using a read_and_close request.
func (v *visitor) readSession(t *testing.T, query ...string) string {
	t.Helper()
	data, err := json.Marshal(v.get("read.php", query...).MustBeOK(t).Fields["data"])
	harness.Must(t, err)
	return string(data)
}
