package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Response is the HTTP response of a script in tests/internal/scripts.
type Response struct {
	Err     error // transport error, if any
	Status  int
	Body    string
	Cookies []*http.Cookie
	Latency time.Duration
	Fields  map[string]any // the JSON object that the script passed to respond()
}

var httpClient = &http.Client{Timeout: Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// Get requests a script with the given session ID. Query parameters of the form ini[name]=value
// override PHP settings.
func (p *Pool) Get(session, script string, query ...string) *Response {
	start := time.Now()
	resp := &Response{Fields: make(map[string]any)}
	defer func() { resp.Latency = time.Since(start) }()
	r, err := http.NewRequest(http.MethodGet, p.Web.URL+"/"+script+"?"+strings.Join(query, "&"),
		nil)
	if err != nil {
		panic(err) // a malformed URL is a bug in the test
	}
	r.Header.Set("Cookie", "PHPSESSID="+session)
	httpResp, err := httpClient.Do(r)
	if err != nil {
		resp.Err = err
		return resp
	}
	defer httpResp.Body.Close()
	body, err := io.ReadAll(httpResp.Body)
	resp.Err = err
	resp.Status = httpResp.StatusCode
	resp.Body = string(body)
	resp.Cookies = httpResp.Cookies()
	for line := range strings.Lines(resp.Body) {
		if strings.HasPrefix(line, "{") {
			resp.Err = errors.Join(resp.Err, json.Unmarshal([]byte(line), &resp.Fields))
		}
	}
	return resp
}

func (r *Response) String() string {
	return fmt.Sprintf("status %d, error %v, after %s:\n%.2000s", r.Status, r.Err,
		r.Latency.Round(time.Millisecond), r.Body)
}

// Completed reports whether a complete response with status 200 was received.
func (r *Response) Completed() bool { return r.Err == nil && r.Status == http.StatusOK }

// Warning returns PHP's first warning or error, or "".
func (r *Response) Warning() string {
	for line := range strings.Lines(r.Body) {
		for _, kind := range []string{"Warning", "Notice", "Deprecated", "Fatal error", "PHP "} {
			if strings.HasPrefix(line, kind) {
				return strings.TrimSpace(line)
			}
		}
	}
	return ""
}

// Number returns a numeric field of the response, or -1 if there is none.
func (r *Response) Number(name string) int {
	if n, ok := r.Fields[name].(float64); ok {
		return int(n)
	}
	return -1
}

// MustBeOK asserts that the script completed without warnings.
func (r *Response) MustBeOK(t testing.TB) *Response {
	t.Helper()
	if !r.Completed() || r.Warning() != "" {
		t.Fatalf("want status 200 without warnings, got %s", r)
	}
	return r
}

// MustWarn asserts that PHP's first warning contains all the given substrings.
func (r *Response) MustWarn(t testing.TB, parts ...string) *Response {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(r.Warning(), part) {
			t.Fatalf("want a warning containing %q, got %s", part, r)
		}
	}
	return r
}
