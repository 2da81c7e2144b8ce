package apps

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// visitor is a browser whose requests and responses the test orders. The actions that it can
// request are in shared/Account.php.
type visitor struct {
	t       *testing.T
	site    *deployment
	name    string
	jar     *cookiejar.Jar
	token   string // the CSRF token in the last form that was loaded
	sent    int    // number of requests, which alternate between the hosts
	waiters int    // number of requests that are blocked on the session lock
}

// page describes the session at the end of a request.
type page struct {
	Result, User, Flash, Token string
	Cart                       []string
}

func (p page) String() string {
	state := fmt.Sprint(p.User, " ", p.Cart)
	if p.User == "" {
		state = "anonymous" + state
	}
	if p.Flash != "" {
		state += " " + p.Flash
	}
	return state
}

// badToken is the result of a request that failed the CSRF check.
const badToken = "bad token"

// response is a response that the browser may not have received yet.
type response struct {
	page
	action  string
	cookies []*http.Cookie
}

// cookieScope is the URL under which visitors store the cookies of all hosts.
var cookieScope = &url.URL{Scheme: "http", Host: "localhost", Path: "/"}

func newVisitor(t *testing.T, site *deployment, name string) *visitor {
	jar, err := cookiejar.New(nil)
	harness.Must(t, err)
	return &visitor{t: t, site: site, name: name, jar: jar}
}

// copyCookies returns another browser that has the visitor's current cookies.
func (v *visitor) copyCookies() *visitor {
	other := newVisitor(v.t, v.site, "a copy of "+v.name)
	other.jar.SetCookies(cookieScope, v.jar.Cookies(cookieScope))
	return other
}

// newRequest builds a request with the current cookies. action can be followed by its argument. A
// login submits the form that was loaded last.
func (v *visitor) newRequest(action, controlSocket string) (*host, *http.Request) {
	h := v.site.hosts[v.sent%len(v.site.hosts)]
	v.sent++
	action, argument, _ := strings.Cut(action, " ")
	query := url.Values{"action": {action}, "argument": {argument}}
	if controlSocket != "" {
		query.Set("control", controlSocket)
	}
	method, form := http.MethodGet, url.Values{}
	if isLogin(action) {
		method = http.MethodPost
		query.Set("argument", v.name)
		form.Set("_token", v.token)
	}
	address := h.url + "/account/" + action + "?" + query.Encode()
	request, err := http.NewRequestWithContext(v.t.Context(), method, address, strings.NewReader(form.Encode()))
	harness.Must(v.t, err)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if action == "poll" {
		// Otherwise Laravel records the URL, and no request would leave its session unchanged.
		request.Header.Set("X-Requested-With", "XMLHttpRequest")
	}
	for _, cookie := range v.jar.Cookies(cookieScope) {
		request.AddCookie(cookie)
	}
	return h, request
}

func (h *host) send(request *http.Request) (response, error) {
	const statusPageExpired = 419 // Laravel's
	client := http.Client{Transport: h.transport, Timeout: harness.Timeout}
	received, err := client.Do(request)
	if err != nil {
		return response{}, err
	}
	defer received.Body.Close()
	body, err := io.ReadAll(received.Body)
	if err != nil {
		return response{}, err
	}
	r := response{action: request.URL.Query().Get("action"), cookies: received.Cookies()}
	if received.StatusCode == statusPageExpired {
		r.Result = badToken
		return r, nil
	}
	if received.StatusCode != http.StatusOK || json.Unmarshal(body, &r.page) != nil {
		return r, fmt.Errorf("%s: status %d: %.1000s", r.action, received.StatusCode, body)
	}
	return r, nil
}

// fetch completes a request, but withholds its response from the browser.
func (v *visitor) fetch(action string) response {
	v.t.Helper()
	h, request := v.newRequest(action, "")
	r, err := h.send(request)
	harness.Must(v.t, err)
	return r
}

// receive delivers responses to the browser, in the given order.
func (v *visitor) receive(responses ...response) {
	v.t.Helper()
	for _, r := range responses {
		var cookies []string
		for _, cookie := range r.cookies {
			if cookie.MaxAge < 0 {
				cookies = append(cookies, "deletes "+cookie.Name)
			} else {
				cookies = append(cookies, "sets "+cookie.Name)
			}
		}
		v.t.Logf("%s receives %s: %s, %s, cookies %q", v.name, r.action, r.Result, r.page, cookies)
		v.jar.SetCookies(cookieScope, r.cookies)
		if r.action == "form" || r.action == "prepare" {
			v.token = r.Token
		}
	}
}

// visit sends each request after it has received the previous response.
func (v *visitor) visit(actions ...string) {
	v.t.Helper()
	for _, action := range actions {
		v.receive(v.fetch(action))
	}
}

// show loads a page and describes it. In Laravel it first submits the XSRF-TOKEN cookie, as Axios
// does, because a page load would replace a stale one.
func (v *visitor) show() string {
	v.t.Helper()
	h, request := v.newRequest("show", "")
	xsrf, err := request.Cookie("XSRF-TOKEN")
	if err == nil {
		token, err := url.PathUnescape(xsrf.Value)
		harness.Must(v.t, err)
		request.Method = http.MethodPost
		request.Header.Set("X-Xsrf-Token", token)
	}
	r, err := h.send(request)
	harness.Must(v.t, err)
	v.receive(r)
	if r.Result != badToken {
		return r.String()
	}
	r = v.fetch("show")
	v.receive(r)
	if r.User == "" {
		return r.String() // the login form that comes next has a valid token
	}
	return r.String() + ", stale XSRF-TOKEN"
}

// pendingRequest is a request that pauses twice: when it has read the session, and when it has
// performed its action.
type pendingRequest struct {
	v        *visitor
	pauses   chan net.Conn // receives a connection at each pause; closing it resumes the request
	released chan struct{} // closed when the request must no longer pause
	blocked  bool          // it had to wait for the session lock

	done     chan struct{} // closed when response and err are set
	response response
	err      error
}

// begin sends a request, and waits until it has read the session or is blocked on its lock. Laravel's
// own drivers and Symfony's Redis handler do not lock, so their requests never block.
func (v *visitor) begin(action string) *pendingRequest {
	v.t.Helper()
	v.awaitWaiterCount()
	socket := harness.NewDir(v.t) + "/control"
	control, err := net.Listen("unix", socket)
	harness.Must(v.t, err)
	harness.Must(v.t, os.Chmod(socket, 0o666))
	r := &pendingRequest{v: v, pauses: make(chan net.Conn), released: make(chan struct{}), done: make(chan struct{})}
	paused := make(chan struct{}, 2)
	go r.acceptPauses(control, paused)
	h, request := v.newRequest(action, socket)
	go func() {
		defer close(r.done)
		defer control.Close()
		r.response, r.err = h.send(request)
	}()

	harness.Eventually(v.t, harness.Timeout, action+" reads the session or blocks", func() (bool, string) {
		select {
		case <-paused:
			v.t.Logf("%s: %s has read the session", v.name, action)
			return true, ""
		case <-r.done:
			v.t.Fatalf("%s ended before it paused: %s, %v", action, r.response.Result, r.err)
		default:
		}
		if v.site.countWaiters(v.t) <= v.waiters {
			return false, "running"
		}
		r.blocked = true
		v.waiters++
		v.t.Logf("%s: %s waits for the lock", v.name, action)
		return true, ""
	})
	return r
}

// awaitWaiterCount waits until earlier requests are no longer counted, since they could be mistaken
// for the next waiter.
func (v *visitor) awaitWaiterCount() {
	harness.Eventually(v.t, harness.Timeout, "only blocked requests wait", func() (bool, string) {
		count := v.site.countWaiters(v.t)
		return count == v.waiters, fmt.Sprint(count, " waiters")
	})
}

func (r *pendingRequest) acceptPauses(control net.Listener, paused chan<- struct{}) {
	for {
		conn, err := control.Accept()
		if err != nil {
			return // the request has ended
		}
		paused <- struct{}{}
		select {
		case r.pauses <- conn:
		case <-r.released:
			resume(conn)
		case <-r.v.t.Context().Done():
			resume(conn)
		}
	}
}

// resume lets a paused request continue. It reads first, so that PHP's write cannot fail.
func resume(conn net.Conn) {
	defer conn.Close()
	var pid int
	_, _ = fmt.Fscanln(conn, &pid) // if PHP has failed, the response reports it
}

// finish lets the request run to its end, but withholds its response from the browser.
func (r *pendingRequest) finish() response {
	r.v.t.Helper()
	return finishAll(r)[0]
}

// finishAll is like finish, for requests that may get the lock in any order.
func finishAll(requests ...*pendingRequest) (responses []response) {
	for _, r := range requests {
		close(r.released)
	}
	for _, r := range requests {
		<-r.done
		harness.Must(r.v.t, r.err)
		if r.blocked {
			r.v.waiters--
		}
		responses = append(responses, r.response)
	}
	return responses
}

// killAfterAction lets the request perform its action, and kills its worker before the session is
// written.
func (r *pendingRequest) killAfterAction() {
	t := r.v.t
	t.Helper()
	resume(r.awaitPause())
	conn := r.awaitPause()
	defer conn.Close()
	var pid int
	_, err := fmt.Fscanln(conn, &pid)
	harness.Must(t, err)
	harness.Must(t, syscall.Kill(pid, syscall.SIGKILL))
	<-r.done
	if r.err == nil {
		t.Fatal("the request succeeded although its worker was killed")
	}
}

func (r *pendingRequest) awaitPause() net.Conn {
	select {
	case conn := <-r.pauses:
		return conn
	case <-r.done:
		r.v.t.Fatalf("the request ended before it paused: %v", r.err)
		return nil
	}
}
