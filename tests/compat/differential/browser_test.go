package differential

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// deployment is a site with one php-fpm pool on each node.
type deployment struct {
	name  string
	pools []*harness.Pool
	nodes []*harness.Daemon // nil with the files handler
}

// browser runs a script against a deployment, with one cookie jar.
//
// A script is a list of steps of the form "REQUEST OPERATION [ARGUMENT...]"; www/remote.php has the
// operations. A request is sent, with the current cookie, at its first step, and its response
// updates the jar at "exit", "fatal" or "throw". A step that ends in " &" must block on the session
// lock until the step "REQUEST resume".
type browser struct {
	t        *testing.T
	site     *deployment
	strict   bool
	client   *http.Client
	control  *net.UnixListener
	requests map[string]*request
	ids      []string // session IDs in order of appearance; scripts call them id1, id2, ...
	log      []string
}

// request is a running instance of www/remote.php.
type request struct {
	node      int
	pid       int
	cookie    string // the session ID that was sent
	conn      net.Conn
	states    chan state
	responses chan response
	last      state
	blocked   bool
}

// state is what the application observes after an operation.
type state struct {
	Result   any
	Active   bool
	ID       string
	Data     string
	Warnings []string
}

type response struct {
	status  int
	cookies []*http.Cookie
	body    string
	err     error
}

func newBrowser(t *testing.T, site *deployment, strict bool) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	harness.Must(t, err)
	path := harness.NewDir(t) + "/control"
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	harness.Must(t, err)
	harness.Must(t, os.Chmod(path, 0o666))
	b := &browser{
		t: t, site: site, strict: strict, control: control,
		client: &http.Client{Jar: jar}, requests: make(map[string]*request),
	}
	t.Cleanup(func() {
		control.Close()
		for _, r := range b.requests {
			r.conn.Close()
		}
		if t.Failed() {
			t.Logf("%s, strict mode %t:\n%s", site.name, strict, strings.Join(b.log, "\n"))
		}
	})
	return b
}

// request returns the named request. New requests are distributed round-robin across nodes.
func (b *browser) request(name string) *request {
	if r := b.requests[name]; r != nil {
		return r
	}
	r := &request{
		node:   len(b.requests) % len(b.site.pools),
		states: make(chan state, 1), responses: make(chan response, 1),
	}
	address, err := url.Parse(fmt.Sprintf("%s/remote.php?strict=%t&control=%s",
		b.site.pools[r.node].Web.URL, b.strict, b.control.Addr()))
	harness.Must(b.t, err)
	for _, cookie := range b.client.Jar.Cookies(address) {
		r.cookie = cookie.Value
	}
	go func() { r.responses <- b.fetch(address.String()) }()

	harness.Must(b.t, b.control.SetDeadline(time.Now().Add(harness.Timeout)))
	r.conn, err = b.control.Accept()
	harness.Must(b.t, err)
	b.requests[name] = r
	decoder := json.NewDecoder(r.conn)
	harness.Must(b.t, decoder.Decode(&r.pid))
	go func() {
		defer close(r.states)
		for {
			var s state
			if decoder.Decode(&s) != nil {
				return // the request has ended
			}
			r.states <- s
		}
	}()
	return r
}

func (b *browser) fetch(address string) response {
	resp, err := b.client.Get(address)
	if err != nil {
		return response{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return response{resp.StatusCode, resp.Cookies(), string(body), err}
}

// alias returns a name for a session ID that is the same in every deployment.
func (b *browser) alias(id string) string {
	if id == "" {
		return "no-id"
	}
	if !slices.Contains(b.ids, id) {
		b.ids = append(b.ids, id)
	}
	return fmt.Sprint("id", slices.Index(b.ids, id)+1)
}

func endsRequest(operation string) bool {
	return operation == "exit" || operation == "fatal" || operation == "throw"
}

// execute runs one step and returns its outcome.
func (b *browser) execute(step string) string {
	b.log = append(b.log, step)
	name, operation, _ := strings.Cut(step, " ")
	operation, mayBlock := strings.CutSuffix(operation, " &")
	r := b.request(name)
	if mayBlock && b.site.nodes != nil {
		b.awaitWaiterCount(r.node)
	}
	if operation != "resume" {
		b.checkWaiters()
		b.send(r, operation)
	}
	var outcome, details string
	switch {
	case endsRequest(operation):
		outcome, details = b.awaitResponse(r)
		if operation != "exit" && !strings.Contains(outcome, "fatal") {
			b.t.Fatalf("%s caused no fatal error", step)
		}
	case mayBlock && b.awaitBlockedOrDone(r):
		r.blocked = true
		outcome = "blocked"
	default:
		outcome, details = b.awaitState(r)
	}
	b.log[len(b.log)-1] = fmt.Sprintf("%-24s %s  %s", step, outcome, details)
	return outcome
}

func (b *browser) send(r *request, operation string) {
	for _, id := range b.ids {
		if operation == "use "+b.alias(id) {
			operation = "use " + id
		}
	}
	_, err := fmt.Fprintln(r.conn, operation)
	harness.Must(b.t, err)
}

func receive[T any](t *testing.T, from chan T) (value T) {
	select {
	case value, ok := <-from:
		if ok {
			return value
		}
		t.Fatal("the request ended unexpectedly")
	case <-time.After(harness.Timeout):
		t.Fatal("timed out waiting for the request")
	}
	return value
}

// awaitState waits for the current operation. The wording of warnings is not part of the outcome.
func (b *browser) awaitState(r *request) (outcome, warnings string) {
	r.last = receive(b.t, r.states)
	r.blocked = false
	status := "closed"
	if r.last.Active {
		status = "active"
	}
	outcome = fmt.Sprintf("%v %s %s {%s}", r.last.Result, status, b.alias(r.last.ID), r.last.Data)
	if len(r.last.Warnings) > 0 {
		outcome += " warning"
	}
	return outcome, strings.Join(r.last.Warnings, "; ")
}

var warningPattern = regexp.MustCompile(`(?m)^(Warning|Notice|Deprecated): .*`)

func (b *browser) awaitResponse(r *request) (outcome, warnings string) {
	resp := receive(b.t, r.responses)
	harness.Must(b.t, resp.err)
	outcome = fmt.Sprint(resp.status)
	for _, cookie := range resp.cookies {
		outcome += " cookie=" + b.alias(cookie.Value)
	}
	outcome += strings.Repeat(" fatal", strings.Count(resp.body, "Fatal error"))
	warnings = strings.Join(warningPattern.FindAllString(resp.body, -1), "; ")
	if warnings != "" {
		outcome += " warning"
	}
	return outcome, warnings
}

// awaitBlockedOrDone waits until the request's operation has completed, or the kernel or the daemon
// has queued it for a lock.
func (b *browser) awaitBlockedOrDone(r *request) (blocked bool) {
	harness.Eventually(b.t, harness.Timeout, "the request proceeds or blocks", func() (bool, string) {
		if len(r.states) > 0 {
			return true, ""
		}
		blocked = b.isBlockedOnFile(r) || b.site.nodes != nil && b.countExtraWaiters(r.node) > 0
		return blocked, "no waiter in the kernel or the daemon"
	})
	return blocked
}

func (b *browser) isBlockedOnFile(r *request) bool {
	return slices.Contains(harness.FileLockWaiters(b.t), r.pid)
}

// countExtraWaiters returns the number of waiters on a node, minus those known to be blocked there.
func (b *browser) countExtraWaiters(node int) int64 {
	var known int64
	for _, r := range b.listWaitersOnNodes() {
		if b.site.nodes[r.node] == b.site.nodes[node] {
			known++
		}
	}
	return harness.Field(b.t, b.site.nodes[node].MustCall("server.status"), "waiters").(int64) - known
}

// listWaitersOnNodes returns the blocked requests that are not waiting for a file.
func (b *browser) listWaitersOnNodes() (waiters []*request) {
	for _, r := range b.requests {
		if r.blocked && !b.isBlockedOnFile(r) {
			waiters = append(waiters, r)
		}
	}
	return waiters
}

// checkWaiters fails the test if a blocked request has proceeded early.
func (b *browser) checkWaiters() {
	for name, r := range b.requests {
		if r.blocked && len(r.states) > 0 {
			b.t.Fatalf("request %s proceeded while its session was locked", name)
		}
	}
}

// awaitWaiterCount waits until the node no longer counts requests that have resumed, which could
// be mistaken for the next waiter.
func (b *browser) awaitWaiterCount(node int) {
	harness.Eventually(b.t, harness.Timeout, "only blocked requests wait", func() (bool, string) {
		extra := b.countExtraWaiters(node)
		return extra == 0, fmt.Sprint(extra)
	})
}
